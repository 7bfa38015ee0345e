// The dashboard: a frame around the page that the address names.
import { html, render, useContext, useEffect, useLayoutEffect, useState } from "./preact-htm.js";
import { Home, SELDOM_MS, call, live, pause, usePolled } from "./api.js";
import { Dead } from "./dead.js";
import { Find } from "./find.js";
import { clock, isUtc, sentence, showUtc, zone } from "./format.js";
import { Audit, Cluster, Schedules, Workers } from "./operate.js";
import { Limits } from "./limits.js";
import { Overview } from "./overview.js";
import { link } from "./parts.js";
import { move } from "./place.js";
import { Queue } from "./queue.js";
import { Run } from "./run.js";
import { Runs } from "./runs.js";
import { Task } from "./task.js";
import { Tasks } from "./tasks.js";
import { Then } from "./then.js";
import { greeted, onHanded, setKnown, signIn, signOut, token } from "./token.js";

const PAGES = {
  "": ["Overview", Overview],
  tasks: ["Tasks", Tasks],
  runs: ["Runs", Runs],
  dead: ["Dead", Dead],
  limits: ["Limits", Limits],
  workers: ["Workers", Workers],
  schedules: ["Schedules", Schedules],
  cluster: ["Cluster", Cluster],
  audit: ["Audit", Audit],
  queue: [null, Queue],
  task: [null, Task],
  run: [null, Run],
  then: [null, Then],
};

function SignIn({ why, done }) {
  const enter = event => {
    event.preventDefault();
    signIn(event.target.token.value);
    done();
  };
  return html`<form class="row" onSubmit=${enter}>
    <label>Token<input name="token" type="password" autocomplete="current-password" required autofocus /></label>
    <button>Sign in</button>
    <p class="soft" role="status">${token() ? why : "This server wants to know who you are. The token stays in this browser's tabs until they are closed."}</p>
  </form>`;
}

/** Draws again whenever an answer comes, or somebody holds the page. */
function useLive() {
  const [, turn] = useState(0);
  useEffect(() => {
    const draw = () => turn(turns => turns + 1);
    for (const kind of ["answer", "change"]) live.addEventListener(kind, draw);
    return () => { for (const kind of ["answer", "change"]) live.removeEventListener(kind, draw); };
  }, []);
  return [...live.answers.values()];
}

/** How old the page's oldest figure is, in which time zone times are, and a way to keep the page as it is. */
function AsOf() {
  const answers = useLive().filter(({ main }) => main.isConnected);
  return html`${answers.length > 0 && `as of ${clock(Math.min(...answers.map(({ at }) => at)))} `}<button type="button" aria-label=${`Time zone: ${zone()}`} title=${isUtc() ? "Change to your time zone" : "Change to UTC"} onClick=${() => showUtc(!isUtc())}>${zone()}</button>
    ${" "}<button type="button" aria-pressed=${live.isPaused} title="Keep the page as it is" onClick=${() => pause(!live.isPaused)}>Hold</button>`;
}

/** So long, nobody is told: a new leader needs about a second. */
const BRIEF_MS = 3000;

/** An old answer must not look like a new one. */
function Old() {
  const { main } = useContext(Home);
  const answers = useLive().filter(answer => answer.main === main);
  const old = answers.filter(({ error, at }) => error && Date.now() - at > BRIEF_MS);
  const isGone = old.some(({ error }) => error.code === "offline");
  useEffect(() => { main.classList.toggle("old", old.length > 0); main.classList.toggle("gone", isGone); });
  if (!old.length) return null;
  const since = Math.min(...old.map(({ at }) => at));
  return html`<p class="bar" role="alert"><b>${sentence(old[0].error.message)}</b> ${old.length < answers.length && !isGone ? "Some of what" : "What"} you see is from ${clock(since)}, and may be wrong by now.</p>`;
}

function App() {
  const [at, setAt] = useState(move);
  const [first] = useState(location.hash);
  const [, turn] = useState(0);
  const me = usePolled(async () => { await greeted; return call("WhoAmI"); }, [], SELDOM_MS);
  const isStranger = me.error?.code === "unauthenticated";
  useEffect(() => {
    const listeners = [["hashchange", () => setAt(move())], ["popstate", () => setAt(move())], ["storage", () => turn(turns => turns + 1)]];
    for (const listener of listeners) addEventListener(...listener);
    // It may have changed before anybody listened.
    if (location.hash !== first) setAt(move());
    live.addEventListener("stranger", me.again);
    onHanded(me.again);
  }, []);
  useEffect(() => setKnown(Boolean(me.data) && !isStranger), [me.data, isStranger]);
  const [title, Page] = PAGES[at.page] ?? PAGES[""];
  const name = at.name || title || "Corndogs";
  const roles = new Set((me.data?.grants ?? []).flatMap(grant => grant.roles));
  // The server decides; this only spares people buttons that can't work.
  const may = role => roles.has("admin") || (role !== "admin" && roles.has("operate")) || roles.has(role);
  useLayoutEffect(() => {
    document.title = `${name} · Corndogs`;
    at.main.ariaLabel = name;
    // Before the server knows who asks, each further question would only be one more that it refuses.
    if (!me.data && !me.error) return;
    render(html`<${Home.Provider} value=${{ main: at.main, may }}>
      <${Old} />${me.data?.isUnguarded && html`<p class="bar">Whoever reaches this server may submit tasks and work on them: it has no access file (--access).</p>`}
      ${isStranger ? html`<${SignIn} why=${me.error.message} done=${me.again} />` : html`<${Page} ...${at} may=${may} />`}</${Home.Provider}>`, at.main);
  });
  return html`<h1><a href="#/">Corndogs</a></h1>
    <nav aria-label="Pages">${Object.entries(PAGES).filter(([, [title]]) => title).map(([page, [title]]) => html`
      <a href=${link(page)} aria-current=${page === at.page ? "page" : null}>${title}</a>`)}</nav>
    <${Find} />
    <span class="who"><${AsOf} />${me.data?.name && ` · signed in as ${me.data.name}`}${me.data && ` · node ${me.data.nodeId} · ${me.data.version}`}
      ${token() && html` <button type="button" onClick=${signOut}>Sign out</button>`}</span>`;
}

const header = document.createElement("header");
document.body.prepend(header);
render(html`<${App} />`, header);

// The dashboard's entry point: the layout around the page that the URL selects.
import { render, useContext, useEffect, useLayoutEffect, useState } from "./vendor/preact-htm.js";
import { PageContext, SLOW_POLL_MS, call, live, pause, usePolled } from "./core/api.js";
import { ErrorBanner, link } from "./core/components.js";
import { clock, isUtc, sentence, showUtc, zone } from "./core/format.js";
import { escapeControls, html } from "./core/html.js";
import { LockoutBanner, useLockout } from "./core/lockout.js";
import { ClosedPage, mayOpen, setGrants } from "./core/monitor-role.js";
import { navigate } from "./core/navigation.js";
import { Search } from "./core/search.js";
import { loadSettings, settings } from "./core/settings.js";
import { onTokenShared, setAccepted, signIn, signOut, token, tokenReady } from "./core/token.js";
import { Audit } from "./cluster/audit.js";
import { Cluster } from "./cluster/cluster.js";
import { Workers } from "./cluster/workers.js";
import { Overview } from "./overview/overview.js";
import { Functions } from "./queues/functions.js";
import { Queues } from "./queues/queues.js";
import { DeadLetterQueue } from "./tasks/dead-letter.js";
import { Tasks } from "./tasks/tasks.js";
import { Run } from "./workflows/run.js";

/** A page whose module is loaded on the first visit, which keeps the initial download small. */
const onDemand = (path, name) => props => {
  const [{ Page, error }, setState] = useState({});
  useEffect(() => {
    import(path).then(module => setState({ Page: module[name] }), () => setState({ error: new Error("This page could not be loaded. Reload it to try again.") }));
  }, []);
  return Page ? html`<${Page} ...${props} />` : html`<${ErrorBanner} error=${error} />`;
};

const PAGES = {
  "": ["Overview", Overview],
  queues: ["Queues", Queues],
  tasks: ["Tasks", Tasks],
  functions: ["Functions", Functions],
  runs: ["Runs", onDemand("./workflows/runs.js", "Runs")],
  dead: ["Dead-letter queue", DeadLetterQueue],
  limits: ["Limits", onDemand("./limits/limits.js", "Limits")],
  workers: ["Workers", Workers],
  schedules: ["Schedules", onDemand("./workflows/schedules.js", "Schedules")],
  cluster: ["Cluster", Cluster],
  audit: ["Audit log", Audit],
  // These have no link in the navigation, and highlight the page that leads to them.
  queue: [null, onDemand("./queues/queue.js", "Queue"), "queues"],
  task: [null, onDemand("./tasks/task.js", "Task"), "tasks"],
  run: [null, Run, "runs"],
  then: [null, onDemand("./charts/time-range.js", "TimeRange"), ""],
};

/** Each tab opens its first page, and has its title. A tab with several pages lists them in a second row. */
const TABS = [
  { "": "Overview" },
  { tasks: "All tasks", dead: "Dead-letter queue", runs: "Runs" },
  { queues: "All queues", functions: "Functions", limits: "Limits" },
  { schedules: "Schedules" },
  { workers: "Workers" },
  { cluster: "Nodes", audit: "Audit log" },
].map(Object.entries);

function Navigation({ page, parent = page }) {
  const tabs = TABS.map(pages => pages.filter(([one]) => mayOpen(one))).filter(pages => pages.length);
  const tab = tabs.find(pages => pages.some(([one]) => one === parent)) ?? tabs[0];
  const current = one => (one === page ? "page" : one === parent ? "true" : null);
  return html`<nav aria-label="Sections">${tabs.map(pages => [pages[0][0], pages === tab]).map(([first, isOpen]) => html`
      <a href=${link(first)} aria-current=${isOpen ? current(first) ?? "true" : null}>${PAGES[first][0]}</a>`)}</nav>
    ${tab.length > 1 && html`<nav class="pages" aria-label="Pages">${tab.map(([one, title]) => html`<a key=${one} href=${link(one)} aria-current=${current(one)}>${title}</a>`)}</nav>`}`;
}

function SignIn({ why, done }) {
  const enter = event => {
    event.preventDefault();
    signIn(event.target.token.value);
    done();
  };
  return html`<form class="row" onSubmit=${enter}>
    <label>Token<input name="token" type="password" autocomplete="current-password" required autofocus /></label>
    <button class="primary">Sign in</button>
    <p class="soft" role="status">${token() ? why : "This server requires authentication. The token is kept until you close this dashboard's tabs."}</p>
  </form>`;
}

/** Renders again whenever a response arrives, or refreshing is paused or resumed. */
function useLive() {
  const [, turn] = useState(0);
  useEffect(() => {
    const draw = () => turn(turns => turns + 1);
    for (const kind of ["answer", "change"]) live.addEventListener(kind, draw);
    return () => { for (const kind of ["answer", "change"]) live.removeEventListener(kind, draw); };
  }, []);
  return [...live.answers.values()];
}

/** The time of the page's oldest data, the time zone switch, and the button that pauses refreshing. */
function RefreshControls() {
  const answers = useLive().filter(({ main }) => main.isConnected);
  return html`${answers.length > 0 && html`<span>Updated ${clock(Math.min(...answers.map(({ at }) => at)))}</span>`}<button type="button" aria-label=${`Time zone: ${zone()}`} title=${isUtc() ? "Switch to your local time zone" : "Switch to UTC"} onClick=${() => showUtc(!isUtc())}>${zone()}</button>
    <button type="button" aria-pressed=${live.isPaused} title="Stop updating this page automatically" onClick=${() => pause(!live.isPaused)}>Pause refresh</button>`;
}

/** Shorter interruptions are not reported: a leader election takes about a second. */
const STALE_AFTER_MS = 3000;

/** Warns about stale data, which must not look current. */
function StaleWarning({ lockout }) {
  const { main } = useContext(PageContext);
  const answers = useLive().filter(answer => answer.main === main);
  const old = answers.filter(({ error, at }) => lockout || (error && Date.now() - at > STALE_AFTER_MS));
  const isGone = old.some(({ error }) => error?.code === "offline");
  useEffect(() => { main.classList.toggle("old", old.length > 0); main.classList.toggle("gone", isGone); });
  const since = Math.min(...old.map(({ at }) => at));
  if (lockout) return html`<${LockoutBanner} lockout=${lockout} since=${since} />`;
  if (!old.length) return null;
  return html`<p class="bar" role="alert"><b>${sentence(old[0].error.message)}</b> ${old.length < answers.length && !isGone ? "Some of the data" : "The data"} shown is from ${clock(since)} and may be out of date.</p>`;
}

function App() {
  const [at, setAt] = useState(navigate);
  const [first] = useState(location.hash);
  const [, turn] = useState(0);
  const me = usePolled(async () => { await Promise.all([tokenReady, loadSettings()]); return call("WhoAmI"); }, [], SLOW_POLL_MS);
  const lockout = useLockout(me);
  const isUnauthenticated = !lockout && me.error?.code === "unauthenticated";
  useEffect(() => {
    const listeners = [["hashchange", () => setAt(navigate())], ["popstate", () => setAt(navigate())], ["storage", () => turn(turns => turns + 1)]];
    for (const listener of listeners) addEventListener(...listener);
    // The URL may have changed before the listeners were added.
    if (location.hash !== first) setAt(navigate());
    live.addEventListener("stranger", me.again);
    onTokenShared(me.again);
  }, []);
  useEffect(() => setAccepted(Boolean(me.data) && !isUnauthenticated), [me.data, isUnauthenticated]);
  setGrants(me.data?.grants);
  const [title, OpenPage, parent] = PAGES[at.page] ?? PAGES[""];
  const Page = mayOpen(at.page, at.query.queue) ? OpenPage : ClosedPage;
  const name = at.name || title || "Corndogs";
  const roles = new Set((me.data?.grants ?? []).flatMap(grant => grant.roles));
  // The server enforces permissions; this only disables buttons that would fail.
  const may = role => roles.has("admin") || (role !== "admin" && roles.has("operate")) || roles.has(role);
  useLayoutEffect(() => {
    document.title = [escapeControls(name), settings.cluster, "Corndogs"].filter(Boolean).join(" · ");
    at.main.ariaLabel = name;
    // Wait for the result of authentication: without a valid token, every further call would be rejected, too.
    if (!me.data && !me.error) return;
    // After access has ended, only a page that was already open has anything to show.
    at.wasOpened ||= !lockout;
    render(html`<${PageContext.Provider} value=${{ main: at.main, may }}>
      <${StaleWarning} lockout=${lockout} />${me.data?.isUnguarded && html`<p class="bar">Authentication is disabled. Any client that can connect has full access. Enable it with --access FILE.</p>`}
      ${isUnauthenticated ? html`<${SignIn} why=${me.error.message} done=${me.again} />` : at.wasOpened && html`<${Page} ...${at} may=${may} />`}</${PageContext.Provider}>`, at.main);
  });
  return html`<div class="masthead"><div class="brand"><h1><a href="#/">Corndogs</a></h1><p>${settings.cluster && `Cluster ${settings.cluster}`}</p></div><${Search} />
      <span class="who">${me.data?.name && `signed in as ${me.data.name} · `}${me.data && `node ${me.data.nodeId} · ${me.data.version}`}</span>
      <span class="controls"><${RefreshControls} />${token() && html`<button type="button" onClick=${signOut}>Sign out</button>`}</span></div>
    <${Navigation} page=${at.page} parent=${parent} />`;
}

const header = document.createElement("header");
document.body.prepend(header);
render(html`<${App} />`, header);

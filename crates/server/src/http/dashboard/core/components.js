// Components and helpers that several pages share.
import { useEffect, useLayoutEffect, useRef, useState } from "../vendor/preact-htm.js";
import { count } from "./format.js";
import { html } from "./html.js";
import { mayOpen } from "./monitor-role.js";

/** The URL of a dashboard page. Names may contain any character. Without a URL, a link to a page that the user may not open is plain text. */
export const link = (page, name = "", query = {}) => {
  if (!mayOpen(page, query.queue)) return undefined;
  const given = Object.entries(query).filter(([, value]) => value !== "" && value != null);
  const text = new URLSearchParams(given).toString();
  return `#/${page}${name && `/${encodeURIComponent(name)}`}${text && `?${text}`}`;
};

/** Splits a text so that every second piece is one of the names. Names are user-defined, and one may contain another, as `celery@web1` contains `celery`. */
export function splitByNames(text, names) {
  const known = names.filter(Boolean).sort((a, b) => b.length - a.length).map(name => name.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&"));
  return known.length ? text.split(new RegExp(`(?<![\\p{L}\\p{N}_/@-][.:]?)(${known.join("|")})(?![.:]?[\\p{L}\\p{N}_/@-])`, "u")) : [text];
}

export const TaskLink = ({ uuid }) => !uuid ? "–" : html`<a href=${link("task", uuid)}><code>${uuid.slice(0, 8)}…${uuid.slice(-4)}</code></a>`;

/** Links to the first `most` of these queues. */
export const QueueLinks = ({ queues, most = Infinity }) => html`${queues.slice(0, most).map((queue, at) => html`${at > 0 && ", "}<a href=${link("queue", queue)}>${queue}</a>`)}${queues.length > most && ` and ${count(queues.length - most)} more`}`;

/** The status of a task or a worker. The style sheet assigns its color. */
export const Badge = ({ status }) => html`<span class="badge" data-status=${status}>${status}</span>`;

/** A row of large numbers. Each total is `[name, value, isAlarming]`; other entries are skipped. */
export const Totals = ({ totals }) => html`<dl class="sums">${totals.filter(Boolean).map(([name, value, isAlarming]) => html`<div><dt>${name}</dt><dd class=${isAlarming ? "hot" : ""}>${value}</dd></div>`)}</dl>`;

/** The width is that of the style sheet. */
export const useIsPhone = () => useState(() => matchMedia("(max-width: 56rem)").matches)[0];

/** Collapses controls that would fill a phone's first screen. */
export const CollapsedOnPhone = ({ summary, children }) => (useIsPhone() ? html`<details class="card collapsed"><summary>${summary}</summary>${children}</details>` : children);

export const ErrorBanner = ({ error }) => error && html`<p class="bar" role="alert">${error.message}</p>`;

/**
 * Keeps rows in place while they have the pointer or the focus, so that a click cannot hit the wrong row. `say` creates a placeholder row
 * from a text. When the query (`of`) changes, the rows are replaced anyway.
 */
export function useStableRows(children, say, of) {
  const [isHeld, setHeld] = useState(false);
  const shown = useRef({ rows: [] });
  let rows = [children].flat(Infinity).filter(Boolean);
  let waiting = 0;
  if (isHeld && shown.current.of === of) {
    const now = new Map(rows.map(row => [row.key, row]));
    const kept = shown.current.rows.map(({ key }) => now.get(key) ?? say(key, "Moved or removed"));
    // New rows are deferred too; otherwise the list would keep growing.
    const before = new Set(shown.current.rows.map(({ key }) => key));
    waiting = rows.filter(({ key }) => !before.has(key)).length;
    rows = kept;
  }
  shown.current = { rows, of };
  if (waiting) rows = [...rows, say("new rows", `${waiting} new (shown when the pointer or focus leaves this list)`)];
  return [rows, { onpointerenter: () => setHeld(true), onpointerleave: () => setHeld(false), onfocusin: () => setHeld(true), onfocusout: () => setHeld(false) }];
}

/** Labels each cell with its column title, for narrow screens. The roles are explicit because browsers drop them when CSS changes `display`. */
function nameCells(rows, titles) {
  const first = titles.findIndex(Boolean);
  for (const row of rows) {
    row.role = "row";
    [...row.cells].forEach((cell, at) => {
      cell.role = at === first ? "rowheader" : "cell";
      cell.dataset.title = cell.colSpan > 1 ? "" : titles[at].replace("#", "");
      cell.toggleAttribute("data-none", !cell.firstElementChild && /^[–/ ]*$/.test(cell.textContent));
    });
  }
}

/** A table whose rows become cards on a narrow screen. Rows must have keys. A title that starts with `#` marks a numeric column. */
export function Table({ label, titles, of, children }) {
  const [rows, hold] = useStableRows(children, (key, text) => html`<tr key=${key} class="soft"><td colspan=${titles.length}>${text}</td></tr>`, of);
  const body = useRef();
  useLayoutEffect(() => nameCells(body.current.rows, titles));
  return html`<div class="wide" tabindex="0" role="region" aria-label=${label}>
    <table role="table"><thead><tr>${titles.map(title => !title ? html`<td></td>` : (title.startsWith("#") ? html`<th scope="col" class="n">${title.slice(1)}</th>` : html`<th scope="col">${title}</th>`))}</tr></thead>
    <tbody role="rowgroup" ref=${body} ...${hold}>${rows}</tbody></table>
  </div>`;
}

/** Two lines over the same minutes: submitted and finished tasks. */
export function Sparkline({ submitted, finished, label }) {
  const [width, height] = [110, 24];
  const most = Math.max(1, ...submitted, ...finished);
  const points = line => line.map((value, at) => `${((at * width) / (line.length - 1)).toFixed(1)},${(height - 1 - (value / most) * (height - 2)).toFixed(1)}`).join(" ");
  return html`<svg width=${width} height=${height} role="img" aria-label=${label}>
    <polyline class="in" points=${points(submitted)} /><polyline class="out" points=${points(finished)} /></svg>`;
}

/** The texts that identify a row: its first name, and the text next to it. */
const subjects = row => (row?.dataset.about ? [row.dataset.about] : [...row?.querySelectorAll("b, td:first-child, td:first-child + .text") ?? []].map(named => named.firstChild?.textContent.slice(0, 100)));

/** Makes Enter in a field click the button that follows it. */
export const onEnter = event => {
  if (event.key !== "Enter") return;
  event.preventDefault();
  (event.target.closest("label") ?? event.target).nextElementSibling?.click();
};

/**
 * A button that runs an action and shows its error. `ask` returns a confirmation prompt, or `[prompt, action, labels]`, or nothing to skip the dialog.
 * The confirmed action is the one that runs, even if the page has changed since. `confirm` and `dismiss` label the dialog's buttons.
 * `kind` is `primary` for the main action of a form, and `danger` for a destructive action. `fields` renders inputs for the dialog, whose values the action receives.
 */
export function ActionButton({ children, kind, run, ask, fields, confirm = children, dismiss = "Go back", done, disabled }) {
  const [state, setState] = useState({});
  const [button, dialog] = [useRef(), useRef()];
  useEffect(() => {
    if (!state.question) return undefined;
    dialog.current.showModal();
    // Return the focus to the button when the dialog closes.
    return () => button.current?.focus();
  }, [state.question]);
  useLayoutEffect(() => {
    // Other rows have the same button, so screen readers need to know which row this is.
    const about = subjects(button.current.closest("tr, li")).join(", ");
    button.current.ariaLabel = about ? `${button.current.textContent}: ${about}` : null;
  });
  const act = async how => {
    setState({ isBusy: true });
    try {
      await how();
      setState({});
      done?.();
    } catch (error) {
      setState({ error });
    }
  };
  const press = async () => {
    if (state.isBusy) return undefined;
    if (!ask) return act(run);
    setState({ isBusy: true });
    try {
      const [question, how = run, labels] = [await ask()].flat();
      // The user has left the page in the meantime.
      if (!button.current) return undefined;
      if (!question) return act(how);
      setState({ question, how, labels, inputs: fields?.() });
    } catch (error) {
      setState({ error });
    }
  };
  const submit = event => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    act(() => state.how(values));
  };
  const content = state.question && html`<p>${state.question}</p>${state.inputs}
    <div class="row"><button class=${kind === "danger" ? "primary danger" : "primary"} ...${!fields && { type: "button", onClick: () => act(state.how) }}>${state.labels?.confirm ?? confirm}</button>
      <button type="button" autofocus=${!fields} onClick=${() => setState({})}>${state.labels?.dismiss ?? dismiss}</button></div>`;
  return html`<button type="button" class=${kind} ref=${button} disabled=${disabled} aria-busy=${Boolean(state.isBusy)} onClick=${press}>${children}</button>
    ${state.error && html`<span class="hot" role="alert">${state.error.message}</span>`}
    ${content && html`<dialog ref=${dialog} onClose=${() => setState({})}>${fields ? html`<form onSubmit=${submit}>${content}</form>` : content}</dialog>`}`;
}

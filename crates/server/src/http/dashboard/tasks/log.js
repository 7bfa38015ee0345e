// The log of each attempt of a task, with a live tail.
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "../vendor/preact-htm.js";
import { ApiError, PageContext, call, saveFile, usePolled } from "../core/api.js";
import { ActionButton } from "../core/components.js";
import { number, sentence, size } from "../core/format.js";
import { html } from "../core/html.js";

/** @typedef {{ omittedBytes?: string, text?: string }} Segment */
/**
 * @typedef {{ attempt?: string, attempts?: string[], segments?: Segment[], endOffset?: string, absence?: string,
 *   isDenied?: boolean }} Log
 */

/** Scroll positions can be fractional. */
const END_TOLERANCE_PX = 4;

/**
 * Replaces terminal control characters with escapes such as `\x1b`. `html` does that for bidirectional ones.
 * @param {string} text
 */
export const escapeTerminalControls = text =>
  text.replace(/(?![\t\n]|\r\n)\p{Cc}/gu, control => `\\x${control.charCodeAt(0).toString(16).padStart(2, "0")}`);

/** @param {HTMLElement} box */
function isBeingRead(box) {
  const selection = getSelection();
  const hasSelection = selection?.type === "Range" && selection.containsNode(box, true);
  return hasSelection || box.scrollHeight - box.scrollTop - box.clientHeight > END_TOLERANCE_PX;
}

/**
 * Polls the whole log, because a page that arrives late can fill a gap. Attempt 0 is the newest one with a log.
 * @param {string} uuid
 * @param {number} attempt
 * @param {boolean} mayRead
 */
function useLog(uuid, attempt, mayRead) {
  const wasDenied = useRef(false);
  /** @returns {Promise<Log>} */
  const read = async () => {
    // The role may cover only other queues. Each denied call adds an audit record, so it is not repeated.
    if (!mayRead || wasDenied.current) return { isDenied: true };
    return call("ReadTaskLogs", { uuid, attempt }).catch(error => {
      wasDenied.current = error instanceof ApiError && error.code === "permission_denied";
      if (wasDenied.current) return { isDenied: true };
      throw error;
    });
  };
  return usePolled(read, [uuid, attempt, mayRead]);
}

/**
 * Follows the end of the log. While the user reads, the text is frozen: an update could remove lines, or switch attempts.
 * @param {Log | undefined} newest
 * @param {string | undefined} query
 */
function useTail(newest, query) {
  const { main } = useContext(PageContext);
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const shown = useRef({ log: newest, query });
  const [, setResumes] = useState(0);
  const isDeleted = newest && !newest.segments;
  if (query !== shown.current.query || isDeleted || !box.current || !isBeingRead(box.current)) {
    shown.current = { log: newest, query };
  }
  const scrollToEnd = () => box.current?.scrollTo(0, box.current.scrollHeight);
  useLayoutEffect(scrollToEnd, [shown.current]);
  // A page that returns from the browser's history has lost the box's scroll position.
  useEffect(() => {
    main.addEventListener("shown", scrollToEnd);
    return () => main.removeEventListener("shown", scrollToEnd);
  }, [main]);
  const resume = () => {
    getSelection()?.removeAllRanges();
    scrollToEnd();
    box.current?.focus();
    setResumes(resumes => resumes + 1);
  };
  const { log } = shown.current;
  const hasNews = newest?.segments && (newest.attempt !== log?.attempt || newest.endOffset !== log?.endOffset);
  return { box, log, hasNews, resume };
}

/** @param {Segment} segment */
const renderSegment = ({ omittedBytes, text = "" }) =>
  html`${number(omittedBytes) > 0 && html`<span class="gap">${size(omittedBytes)} omitted</span>`}
    ${escapeTerminalControls(text)}`;

/**
 * The file is escaped like the page, because it may be printed in a terminal.
 * @param {string} uuid
 * @param {Log} log
 */
function download(uuid, { attempt, segments = [] }) {
  const parts = segments.map(({ omittedBytes, text = "" }) => {
    const gap = number(omittedBytes) > 0 ? `\n[${omittedBytes} bytes omitted]\n` : "";
    return gap + escapeTerminalControls(text);
  });
  saveFile(new Blob(parts, { type: "text/plain" }), `${uuid}-attempt-${attempt}.log`);
}

/** @param {{ target: { uuid: string } | { queue: string }, disabled: boolean, done?: () => void }} props */
export function DeleteLogs({ target, disabled, done }) {
  const whose =
    "queue" in target
      ? `all attempts that ran in the queue ${target.queue}, and the errors of its tasks`
      : "all attempts of this task, and its errors";
  const ask = async () => `Permanently delete the logs of ${whose}?`;
  const run = () => call("DeleteTaskLogs", target);
  return html`<${ActionButton} kind="danger" ...${{ ask, run, disabled, done }}>Delete logs</${ActionButton}>`;
}

/** @param {{ uuid: string, outcomes: Map<number, string>, mayRead: boolean, mayDelete: boolean, onDeleted: () => void }} props */
export function TaskLog({ uuid, outcomes, mayRead, mayDelete, onDeleted }) {
  const [chosen, setChosen] = useState(0);
  const [isExpanded, setExpanded] = useState(false);
  const { data, error, of, again } = useLog(uuid, chosen, mayRead);
  const { box, log, hasNews, resume } = useTail(data, of);
  if (error) return html`<p class="warning" role="status">The log could not be loaded. ${sentence(error.message)}</p>`;
  if (!log) return null;
  if (log.isDenied) return html`<p class="soft">To see this task's log, you need the role <code>read</code> for its queue.</p>`;
  const absence = `No log is stored. ${log.absence ? sentence(log.absence) : ""}`;
  const showDeletion = () => {
    setChosen(0);
    again();
    onDeleted();
  };
  const deletion = html`<${DeleteLogs} target=${{ uuid }} disabled=${!mayDelete} done=${showDeletion} />`;
  // A task without a log can still have errors to erase.
  if (!log.attempt) return html`<p class="soft">${absence}</p>${mayDelete && deletion}`;
  const attempts = [...new Set([...(data?.attempts ?? []), log.attempt].map(Number))].sort((a, b) => b - a);
  const options = attempts.map(one => {
    const outcome = outcomes.has(one) ? `: ${outcomes.get(one)}` : "";
    return html`<option key=${one} value=${one}>${`Attempt ${one}${outcome}`}</option>`;
  });
  /** @param {{ target: HTMLSelectElement }} event */
  const choose = event => setChosen(Number(event.target.value));
  return html`<div class=${isExpanded ? "log expanded" : "log"}>
    <h3>Log</h3>
    <select aria-label="Log of attempt" value=${chosen || log.attempt} onChange=${choose}>${options}</select>
    <div class="row">
      <button type="button" onClick=${() => setExpanded(!isExpanded)}>${isExpanded ? "Collapse" : "Expand"}</button>
      <button type="button" disabled=${!log.segments} onClick=${() => download(uuid, log)}>Download</button>
      ${deletion}
    </div>
    <pre ref=${box} tabindex="0" role="region" aria-label="Log">
      ${log.segments?.map(renderSegment) ?? html`<span class="soft">${absence}</span>`}
    </pre>
    ${hasNews && html`<button type="button" class="primary" onClick=${resume}>Show new output</button>`}
  </div>`;
}

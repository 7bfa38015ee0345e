// A task list that continues past empty pages until it finds a task, and its progress.
import { useLayoutEffect, useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { counted, number, timestamp } from "../core/format.js";
import { html } from "../core/html.js";

const REFRESH_MS = 5000;

/**
 * @typedef {object} ListResponse
 * @property {object[]} [tasks]
 * @property {string} [nextPageToken]
 * @property {{ searchedTasks?: string, reachedTime?: string }} [progress]
 * @property {string[]} [notes]
 */

/** @typedef {{ pageToken?: string, searched: number, reached?: string, notes: string[] }} Position */

/**
 * The position after a response, with the totals of all responses up to it.
 * @param {Position} position
 * @param {ListResponse} response
 * @returns {Position}
 */
const advance = ({ searched, notes }, response) => ({
  pageToken: response.nextPageToken,
  searched: searched + number(response.progress?.searchedTasks),
  reached: response.progress?.reachedTime,
  notes: [...new Set([...notes, ...(response.notes ?? [])])],
});

/**
 * Lists the first tasks after the token `page`. A refresh repeats only the last call, not the whole scan.
 * @param {object} request
 * @param {string} page
 */
export function useScan(request, page) {
  // Each page keeps its position, so that "Previous page" doesn't scan again.
  const [positions, setPositions] = useState(/** @type {Record<string, Position | undefined>} */ ({}));
  const [isStopped, setStopped] = useState(false);
  const position = positions[page] ?? { pageToken: page, searched: 0, notes: [] };
  const { pageToken } = position;
  const hasSkipped = pageToken !== page;

  /** @returns {Promise<ListResponse & { pageToken?: string }>} */
  const ask = async () => ({ ...(await call("ListTasks", { ...request, pageToken })), pageToken });
  const list = usePolled(ask, [JSON.stringify(request), pageToken], REFRESH_MS, { loadsHidden: hasSkipped });
  const response = list.data?.pageToken === pageToken ? list.data : undefined;
  const total = response ? advance(position, response) : position;
  const isDone = Boolean(response && (response.tasks?.length || !response.nextPageToken));
  useLayoutEffect(() => {
    if (isDone) setStopped(false);
    else if (response && !isStopped) setPositions(before => ({ ...before, [page]: total }));
  }, [response, isStopped]);

  const restart = () => {
    setPositions({});
    setStopped(false);
    list.again();
  };
  return { ...list, data: isDone ? response : undefined, total, hasSkipped, isStopped, setStopped, restart };
}

/**
 * @param {Position} position
 * @param {boolean} newestFirst
 * @param {boolean} isFirstPage
 */
function describe({ searched, reached }, newestFirst, isFirstPage) {
  const time = reached ? `, ${newestFirst ? "back" : "up"} to ${timestamp(reached)}` : "";
  return searched || time ? `Searched ${counted(searched, isFirstPage ? "task" : "more task")}${time}.` : "";
}

/**
 * "Start again" has its own place, so that a click on "Stop" cannot hit it when the scan ends.
 * @param {{ scan: ReturnType<typeof useScan>, onRestart: () => void, newestFirst: boolean, isFirstPage: boolean }} props
 */
export function ScanProgress({ scan, onRestart, newestFirst, isFirstPage }) {
  const { data, total, hasSkipped, isStopped, setStopped } = scan;
  const [state, action] = isStopped ? ["Stopped.", "Continue"] : ["Searching…", "Stop"];
  return html`<div class="row" role="group" aria-label="Progress">
    ${!data && html`<button key="stop" type="button" onClick=${() => setStopped(!isStopped)}>${action}</button>`}
    <span class="soft" role="status">${!data && state} ${describe(total, newestFirst, isFirstPage)}</span>
    ${data && hasSkipped && html`<button type="button" onClick=${onRestart}>Start again</button>`}</div>`;
}

// The bytes that queues store, by kind of data.
import { Table, link } from "../core/components.js";
import { number, size } from "../core/format.js";
import { html } from "../core/html.js";

const KINDS = { tasks: "Tasks", dead_tasks: "Dead tasks", steps: "Steps", messages: "Messages", archive: "Archive", kept_payloads: "Kept payloads" };

export const totalBytes = (storedBytes = {}) => Object.values(storedBytes).reduce((sum, bytes) => sum + number(bytes), 0);

/** A row for each queue. A single queue's page omits the name. */
export function Storage({ queues }) {
  return html`<${Table} label="Storage" titles=${[...(queues[0].queue ? ["Queue"] : []), "#Total", ...Object.values(KINDS).map(title => `#${title}`)]}>
    ${queues.map(({ queue, storedBytes }) => html`<tr key=${queue ?? ""}>${queue && html`<td><a href=${link("queue", queue)}>${queue}</a></td>`}
      ${[totalBytes(storedBytes), ...Object.keys(KINDS).map(kind => number(storedBytes[kind]))].map(bytes => html`<td class="n">${bytes ? size(bytes) : "–"}</td>`)}</tr>`)}</${Table}>`;
}

/** The overview doesn't single out smaller queues. */
const NOTABLE_BYTES = 1 << 20;

export function LargestQueues({ largestQueues = [], storedBytes }) {
  const queues = largestQueues.filter(queue => totalBytes(queue.storedBytes) >= NOTABLE_BYTES);
  return queues.length > 0 && html`<h2>Storage</h2><p class="soft">The queues store ${size(totalBytes(storedBytes))} on each node. These are the largest.</p><${Storage} queues=${queues} />`;
}

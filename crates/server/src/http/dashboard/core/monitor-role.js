// Hides what the role `monitor` may not open. The server enforces the role; this only avoids errors and dead links.
import { html } from "./html.js";

/** @typedef {{ roles?: string[], queues?: string[] }} Grant */

/** `WhoAmI` calls the role `read` "look". */
const READ = ["look", "operate", "admin"];
const INSPECT = ["submit", "work", ...READ];
/** @type {Record<string, string[] | undefined>} */
const PAGE_ROLES = { tasks: READ, dead: READ, runs: READ, task: INSPECT, run: INSPECT, audit: ["operate", "admin"] };

/** @type {Grant[]} */
let grants = [];

/** @param {Grant[]} [current] */
export function setGrants(current = []) {
  grants = current;
}

/** @type {(pattern: string, queue: string) => boolean} */
const matches = (pattern, queue) => (pattern.endsWith("*") ? queue.startsWith(pattern.slice(0, -1)) : pattern === queue);

/**
 * Whether the user has one of the roles on a queue, or else on any queue.
 * @param {string[]} wanted
 * @param {string} [queue]
 */
const hasRole = (wanted, queue) =>
  grants.some(
    ({ roles = [], queues = [] }) =>
      roles.some(role => wanted.includes(role)) && (!queue || queues.some(pattern => matches(pattern, queue))),
  );

/**
 * Whether to offer a page. Nothing is hidden from a user without the role `monitor`.
 * @param {string} page
 * @param {string} [queue]
 */
export function mayOpen(page, queue) {
  const roles = PAGE_ROLES[page];
  return !roles || !hasRole(["monitor"]) || hasRole(roles, queue);
}

/**
 * Whether the user may see the content of a queue's tasks, or else of some tasks.
 * @param {string} [queue]
 */
export const seesTasks = queue => mayOpen("tasks", queue);

/**
 * Replaces a page that the user has opened by its address.
 * @param {{ page: string, query: { queue?: string } }} props
 */
export function ClosedPage({ page, query: { queue } }) {
  const [subject, role] = page === "audit" ? ["the audit log", "operate"] : ["tasks", "read"];
  return html`<p class="card">
    This page shows ${subject}, which requires the role ${role}${queue && ` on the queue ${queue}`}.${" "}
    The role monitor shows statistics, settings and incidents. <a href="#/">Show the overview</a>
  </p>`;
}

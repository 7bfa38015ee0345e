/** Workers, for Node.js. */

export { Dead, RetryAfter, type RetryOptions } from "../errors.js";
export type { Around } from "./handlers.js";
export { currentJob, type Job } from "./job.js";
export { type Handler, Worker, type WorkerOptions } from "./worker.js";

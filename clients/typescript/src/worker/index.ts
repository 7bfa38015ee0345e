/** Workers, for Node.js. */

export {
  Canceled,
  ChildFailed,
  ChildResultMissing,
  Dead,
  RetryAfter,
  type RetryOptions,
  StepFailed,
  Suspended,
  WaitTimeout,
} from "../errors.js";
export { currentJob, type Job } from "./job.js";
export { taskLogMeta, taskLogStream, withTaskLogs } from "./log-capture.js";
export type { MoveOptions } from "./move.js";
export type { Around, Batch, BatchItem, DeadHook } from "./registry.js";
export type { Alternative, Child, DurableSteps, StepOptions, WaitOptions, Winner } from "./step-types.js";
export { type BatchHandler, type BatchOptions, type Handler, type Health, Worker, type WorkerOptions } from "./worker.js";

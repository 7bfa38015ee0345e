/** Defines and submits tasks. This needs only `fetch`, so it also runs in edge functions; workers are in `corndogs-client/worker`. */

export type { Part, Run, SubmittedTask, Task } from "./answers.js";
export { Client, type ResultOptions, type TasksOf } from "./client.js";
export {
  AlreadyExists,
  CorndogsError,
  Dead,
  FailedPrecondition,
  InvalidArgument,
  InvalidValue,
  PermissionDenied,
  ResourceExhausted,
  ResultMissing,
  RetryAfter,
  type RetryOptions,
  TaskFailed,
  Unauthenticated,
  Unavailable,
} from "./errors.js";
export type { Limit, LimitKey, LimitOptions, Limits, LimitUse } from "./limits.js";
export type { Logger } from "./log.js";
export type { CallOptions, ChangeOptions } from "./nodes.js";
export type { PauseOptions, Queue, QueueSettings, Queues } from "./queues.js";
export type { Schedule, ScheduleOptions, Schedules } from "./schedules.js";
export type { Schema } from "./schema.js";
export type { ClientOptions, TlsOptions } from "./settings.js";
export type { Span } from "./span.js";
export {
  type AnyDefinition,
  type Backoff,
  defineTask,
  type Row,
  type Submission,
  type SubmitOptions,
  type TaskDefinition,
  type TaskOptions,
  type TaskRef,
} from "./task.js";

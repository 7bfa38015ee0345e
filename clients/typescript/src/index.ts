/**
 * Defines and submits tasks. This entry point needs only `fetch`, so it also runs in edge functions. Workers are in
 * `corndogs-client/worker`.
 */

export { Client, type ResultOptions, type SubmitManyOptions, type TasksOf } from "./client.js";
export type { Span } from "./duration.js";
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
export type { PauseOptions, Queue, QueueSettings, Queues, StageSettings } from "./queues.js";
export type { FoundTask, Part, Run, Status, SubmittedTask, Task } from "./responses.js";
export type { DeclaredSchedule, Schedule, ScheduleOptions, ScheduleOutcome, Schedules, SyncOptions } from "./schedules.js";
export type { Schema } from "./schema.js";
export type { ClientOptions, TlsOptions } from "./settings.js";
export { defineTask } from "./task.js";
export type { ListedTask, ListOptions, TaskFilter } from "./task-filter.js";
export type { Receipt, SavedStep, TaskTarget, ValueOptions } from "./task-values.js";
export type { AnyDefinition, Backoff, Row, Submission, SubmitOptions, TaskDefinition, TaskOptions, TaskRef } from "./types.js";

/** Task definitions, which both submitters and workers import. */

import { rowOf } from "./outbox.js";
import { backoffOf, backoffProblem, capture } from "./requests.js";
import type { InputOf, OutputOf, Schema } from "./schema.js";
import type { AnyDefinition, ClientRef, Submission, SubmitOptions, TaskDefinition, TaskOptions } from "./types.js";

/**
 * Defines a task type with schemas. `input` is validated on submit and before the handler runs; `output` is validated
 * when a client reads the result.
 *
 * ```ts
 * const resize = defineTask("resize", { queue: "images", input: z.object({ name: z.string() }), output: z.string() });
 * ```
 */
export function defineTask<In extends Schema, Out extends Schema | undefined = undefined>(
  name: string,
  options: TaskOptions<OutputOf<In>> & { input: In; output?: Out },
): TaskDefinition<InputOf<In>, OutputOf<Out>, OutputOf<In>, InputOf<Out>>;
/**
 * Defines a task type with static types only. Its input must be plain JSON.
 *
 * ```ts
 * const sendMail = defineTask<{ order: number }>("send_mail", { queue: "mail", maxAttempts: 5 });
 * ```
 */
export function defineTask<Input = void, Result = void>(
  name: string,
  options?: TaskOptions<Input> & { input?: undefined; output?: Schema<unknown, Result> },
): TaskDefinition<Input, Result>;
export function defineTask(name: string, options: AnyDefinition["options"] = {}): AnyDefinition {
  if (typeof name !== "string" || !name) throw new TypeError("defineTask: the first argument must be the task's name");
  if (options.handlesCancel && options.handlesCancel !== "strict") {
    const remedy = 'put all compensations and cleanup inside `uncancelable`, and then set handlesCancel: "strict"';
    throw new TypeError(`${name}: handlesCancel: ${options.handlesCancel} is not supported; ${remedy}`);
  }
  // A worker sends the backoff with each failure, which the server would reject as a whole.
  const problem = options.backoff && backoffProblem(backoffOf(options.backoff));
  if (problem) throw new RangeError(`${name}: ${problem}`);
  const definition = {
    name,
    queue: options.queue || "default",
    options,
    with: (input?: unknown, options: SubmitOptions = {}): Submission => {
      const unsent = capture(definition, input, options);
      return Object.assign(unsent, { row: (client?: ClientRef) => rowOf(unsent, client) });
    },
  };
  return definition;
}

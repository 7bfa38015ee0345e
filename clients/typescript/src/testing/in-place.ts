/** Runs tasks inline when they are submitted, without a server. */

import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { currentAttempt } from "../current-task.js";
import { milliseconds, type Span } from "../duration.js";
import { stringify } from "../json.js";
import type { Caller, Policy } from "../nodes.js";
import { toBase64 } from "../platform.js";
import { checkNames } from "../requests.js";
import { type Task, taskOf } from "../responses.js";
import { functionOf } from "../shared-keys.js";
import type { Address, FoundStep } from "../task-values.js";
import type * as wire from "../wire.js";
import type { Worker } from "../worker/worker.js";
import { keepsHolder, keyOf } from "./inline-keys.js";
import { InlineRunner } from "./inline-runner.js";
import type { InlineTask } from "./inline-task.js";

/** A signal, a message or a cancellation, `at` a virtual time since the submit. Default: before the task starts. */
export type InPlaceInput = { at?: Span } & (
  | { signal: string; value?: unknown }
  | { topic: string; value?: unknown }
  | { cancel: true }
);

/** How `inPlace` runs durable steps. */
export interface InPlaceOptions {
  /** The signals that every task receives as soon as it waits for them, by name. */
  signals?: Readonly<Record<string, unknown>>;
  /** What each task that the test submits receives, or the next task that has taken its place. */
  inputs?: readonly InPlaceInput[];
  /** Restarts the handler after each step and wait, which exposes side effects outside of steps. */
  replay?: boolean;
}

/** The fields of all supported calls. */
interface Request extends Address {
  tasks: wire.Submit[];
  submit?: wire.Submit;
  name: string;
  topic: string;
  value: string;
  messageId?: string;
  isPrefix?: boolean;
  force?: boolean;
}

function encoded(name: string, value: unknown): string {
  return toBase64(stringify(value ?? null, name, true));
}

function deliver(input: InPlaceInput, task: InlineTask): void {
  if ("signal" in input) task.signal(input.signal, encoded(input.signal, input.value));
  else if ("topic" in input) task.send({ topic: input.topic, value: encoded(input.topic, input.value), messageId: randomUUID() });
  else if (input.cancel) task.cancel();
}

/** Implements the calls that submit tasks, address them and fetch their results. */
class InPlace implements Caller {
  readonly runner: InlineRunner;
  readonly #inputs: readonly InPlaceInput[];
  /** By method and idempotency key. */
  readonly #answers = new Map<string, object>();

  constructor(worker: Worker, { signals = {}, inputs = [], replay = false }: InPlaceOptions) {
    for (const input of inputs) checkNames(input, ["at", "signal", "topic", "value", "cancel"]);
    this.runner = new InlineRunner(
      worker,
      new Map(Object.entries(signals).map(([name, value]) => [name, encoded(name, value)])),
      replay,
    );
    this.#inputs = inputs;
  }

  async call<Response>(method: string, request: object, { idempotencyKey }: Policy = {}): Promise<Response> {
    const key = `${method} ${idempotencyKey ?? ""}`;
    const answer = this.#answers.get(key) ?? (await this.#answer(method, request as Request));
    if (idempotencyKey) this.#answers.set(key, answer);
    return answer as Response;
  }

  async #answer(method: string, request: Request): Promise<object> {
    const known = this.#find(request.submit ?? request);
    switch (method) {
      case "SubmitTask":
        return this.#submit(request as wire.Submit);
      case "SubmitTasks":
        return { tasks: await this.#runAll(request.tasks) };
      case "GetTask":
        // A concurrent submit may be running it. A handler might be waiting for itself.
        if ("waitMs" in request && known?.isLive && !currentAttempt()) await this.runner.endOf(known);
        return {
          task: known?.task,
          ...known?.outcome,
          isArchived: true,
          status: known?.isLive ? "running" : known?.task.currentState,
        };
      case "GetParts":
        return { parts: known?.submit.after?.map((part) => this.#part(part)) };
      case "GetSteps":
        return { steps: [...(known?.values.steps.values() ?? [])] };
      case "GetStep":
        return this.#step(known, request);
      case "SignalTask":
        return known?.isLive ? { accepted: known.signal(request.name, request.value, !request.uniqueKey), step: {} } : {};
      case "SendMessage":
        return this.#send(known, request);
      case "CancelTask":
        known?.cancel(request.force);
        return { task: known?.task };
      default:
        throw new Error(`${method} requires a server, which \`inPlace\` does not provide; use \`withServer\` to start one`);
    }
  }

  #find({ uuid = "", queue, uniqueKey }: Address): InlineTask | undefined {
    const { tasks } = this.runner;
    return uniqueKey
      ? [...tasks.values()].findLast(({ task }) => task.queue === queue && task.uniqueKey === uniqueKey)
      : tasks.get(uuid);
  }

  #part(uuid: string): wire.Part {
    const { task, outcome } = this.runner.tasks.get(uuid) ?? {};
    const kept = task?.keepResult ? outcome : { resultMissing: "it was submitted without keep_result" };
    return { uuid, state: task?.currentState, lastError: task?.lastError, ...kept };
  }

  #step(known: InlineTask | undefined, { name, isPrefix, messageId }: Request): FoundStep {
    const matches = (step: wire.Step) =>
      step.source !== "pending" && (isPrefix ? step.name.startsWith(name) : step.name === name);
    const step = messageId ? this.runner.replies.get(messageId) : [...(known?.values.steps.values() ?? [])].findLast(matches);
    return { step, uuid: known?.task.uuid, state: known?.task.currentState, hasEnded: true };
  }

  async #send(known: InlineTask | undefined, { submit, topic, value }: Request): Promise<object> {
    const message = { topic, value, messageId: randomUUID() };
    const live = known?.isLive ? known : undefined;
    if (submit) this.runner.keys.warnOfCollision(submit);
    live?.send(message);
    const task = live?.task ?? (submit && (await this.#run(submit, (root) => root.send(message))));
    return { ...task, messageId: message.messageId, submitted: !live };
  }

  async #submit(submit: wire.Submit): Promise<{ task: wire.Task; existing?: boolean }> {
    const task = this.runner.existing(submit)?.task;
    return task ? { task, existing: task.uuid !== submit.uuid } : { task: await this.#run(submit) };
  }

  /** On a server, none of a batch's tasks ends before the last is submitted, so those with one key become one task. */
  async #runAll(submits: wire.Submit[]): Promise<wire.Task[]> {
    const holders = new Map<string | undefined, wire.Submit>();
    const merged = submits.map((submit) => {
      const holder = holders.get(keyOf(submit));
      if (holder && keepsHolder(submit)) return holder;
      if (holder && functionOf(holder) === functionOf(submit)) return Object.assign(holder, { payload: submit.payload });
      if (submit.uniqueKey) holders.set(keyOf(submit), submit);
      return submit;
    });
    const tasks = new Map<wire.Submit, wire.Task>();
    for (const [index, submit] of merged.entries()) {
      const given = submits[index] as wire.Submit;
      if (tasks.has(submit)) this.runner.keys.warnOfCollision(given);
      else tasks.set(submit, (await this.#submit(submit)).task);
      this.runner.standIn(tasks.get(submit) as wire.Task, given);
    }
    return merged.map((submit) => tasks.get(submit) as wire.Task);
  }

  async #run(submit: wire.Submit, prepare?: (root: InlineTask) => void): Promise<wire.Task> {
    const inputs = currentAttempt() ? [] : this.#inputs;
    const { task } = await this.runner.run(submit, (root) => {
      prepare?.(root);
      for (const input of inputs)
        root.clock.after(input.at ? milliseconds("at", input.at) : 0, () => deliver(input, root.latest));
    });
    return task;
  }
}

/** Routes a client's calls to the `inPlace` call that made them. */
class Scopes implements Caller {
  readonly current = new AsyncLocalStorage<InPlace>();
  readonly open = new Set<InPlace>();

  async call<Response>(method: string, request: object, policy?: Policy): Promise<Response> {
    // A web server that was started before the test submits from outside of its context.
    const scope = this.current.getStore() ?? (this.open.size === 1 ? [...this.open][0] : undefined);
    if (!scope)
      throw new Error(`${method} was called outside of several overlapping \`inPlace\` calls; run these tests sequentially`);
    return scope.call(method, request, policy);
  }
}

/**
 * Runs tasks inline: during `test`, each task that the worker's client submits runs immediately, with the same JSON
 * round trip and schemas as with a server. A handler's exception is thrown by the submit call. Delays and waits use a
 * virtual clock. Retries of tasks and limits don't apply, and a task frees its unique key before its submit returns.
 * Returns the tasks that ran, in the order in which they started.
 *
 * ```ts
 * const ran = await inPlace(worker, () => corndogs.submit(sendMail, { order: 7 }));
 * ```
 */
export async function inPlace(worker: Worker, test: () => unknown, options: InPlaceOptions = {}): Promise<Task[]> {
  checkNames(options, ["signals", "inputs", "replay"]);
  const { connection } = worker.client;
  connection.inline ??= new Scopes();
  const [{ current, open }, standIn] = [connection.inline as Scopes, new InPlace(worker, options)];
  open.add(standIn);
  try {
    await current.run(standIn, test);
  } finally {
    open.delete(standIn);
    if (open.size === 0) {
      connection.inline = undefined;
      current.disable();
    }
  }
  return [...standIn.runner.tasks.values()].map(({ task }) => taskOf(task));
}

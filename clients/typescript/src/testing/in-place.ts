/** Runs tasks inline when they are submitted, without a server. */

import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { describe, Suspended } from "../errors.js";
import type { Caller } from "../nodes.js";
import { checkNames } from "../requests.js";
import { type Task, taskOf } from "../responses.js";
import * as wire from "../wire.js";
import { Attempt } from "../worker/job.js";
import { argumentsOf, type Returned } from "../worker/registry.js";
import type { Worker } from "../worker/worker.js";
import { InlineSteps, type InPlaceOptions } from "./inline-steps.js";

interface Ran extends wire.Outcome {
  task: wire.Task;
  parts: string[];
  next?: string;
}

/** Implements the calls that submit tasks and fetch their results. */
class InPlace implements Caller {
  readonly ran = new Map<string, Ran>();
  readonly #worker: Worker;
  readonly #options: InPlaceOptions;

  constructor(worker: Worker, options: InPlaceOptions) {
    this.#options = options;
    this.#worker = worker;
  }

  async call<Response>(method: string, request: object): Promise<Response> {
    return (await this.#answer(method, request)) as Response;
  }

  async #answer(method: string, request: object): Promise<object> {
    const { uuid = "", tasks = [] } = request as { uuid?: string; tasks?: wire.Submit[] };
    const known = this.ran.get(uuid);
    switch (method) {
      case "SubmitTask":
        return { task: (await this.#runAll([request as wire.Submit]))[0] };
      case "SubmitTasks":
        return { tasks: await this.#runAll(tasks) };
      case "GetTask":
        return { ...known, isArchived: true };
      case "GetParts":
        return { parts: known?.parts.map((part) => this.#part(part)) };
      default:
        throw new Error(`${method} requires a server, which \`inPlace\` does not provide; use \`withServer\` to start one`);
    }
  }

  #part(uuid: string): wire.Part {
    const { task, result, resultMissing } = this.ran.get(uuid) ?? {};
    return { uuid, state: task?.currentState, lastError: task?.lastError, result, resultMissing };
  }

  async #runAll(submits: wire.Submit[]): Promise<wire.Task[]> {
    const tasks: wire.Task[] = [];
    for (const submit of submits) tasks.push(await this.#run(submit));
    return tasks;
  }

  async #run(submit: wire.Submit, isChild = false): Promise<wire.Task> {
    const time = String(BigInt(Date.now()) * 1_000_000n);
    const uuid = submit.uuid ?? randomUUID();
    const task: wire.Task = {
      ...submit,
      uuid,
      currentState: "submitted-working",
      attempt: 1,
      submitTime: time,
      updateTime: time,
    };
    const ran: Ran = { task, parts: submit.after ?? [] };
    this.ran.set(uuid, ran);
    let completion: wire.Complete | undefined;
    const steps = new InlineSteps(this.#options, (child) => this.#runChild(task, child));
    try {
      while (!completion) completion = await this.#attempt(task, steps);
    } catch (error) {
      Object.assign(task, { currentState: "dead", lastError: describe(error) });
      await this.#worker.handlers.notifyDead(task, this.#worker.client.connection.log);
      throw error;
    }
    const { nextTask, furtherTasks = [], ...outcome } = completion;
    Object.assign(ran, outcome);
    task.currentState = "completed";
    if (nextTask) {
      ran.next = nextTask.uuid ??= randomUUID();
      await this.#runAll(furtherTasks);
      // A child's next task takes its place.
      await this.#run({ ...nextTask, keepResult: isChild || nextTask.keepResult }, isChild);
    }
    return task;
  }

  /** Runs the handler once. Returns `undefined` if it must be replayed. */
  async #attempt(task: wire.Task, steps: InlineSteps): Promise<wire.Complete | undefined> {
    const { client, handlers } = this.#worker;
    const registration = handlers.find(task);
    task.stepCount = steps.saved.length;
    const attempt = new Attempt(task, client, new AbortController().signal, {
      progress: (progress) => Object.assign(task, { progress }),
      used: (used) => Object.assign(task, { used }),
      step: registration.batch ? undefined : (operation) => steps.perform(operation),
    });
    try {
      const args = await argumentsOf(task, registration.definition);
      const [returned] = (await handlers.call(registration, [{ args, attempt }], attempt.job)) as [Returned];
      if ("error" in returned) throw returned.error;
      return await attempt.completion(registration.definition, returned.value);
    } catch (error) {
      if (!(error instanceof Suspended)) throw error;
      if (steps.saved.length > wire.MAX_BATCH) throw new Error("too many steps; check that their names are the same in each run");
      return undefined;
    } finally {
      attempt.hasReturned = true;
    }
  }

  async #runChild(parent: wire.Task, { uuid = randomUUID(), ...child }: wire.Submit): Promise<Omit<wire.Step, "name">> {
    // The parent receives the error as a `ChildFailed`.
    await this.#run({ ...child, uuid, metadata: { ...parent.metadata, ...child.metadata } }, true).catch(() => {});
    let last = this.ran.get(uuid) as Ran;
    while (last.next && this.ran.has(last.next)) last = this.ran.get(last.next) as Ran;
    const { task, result, resultMissing } = last;
    return {
      source: "child",
      value: result,
      childUuid: task.uuid,
      childOutcome: task.currentState,
      childError: task.lastError ?? resultMissing,
    };
  }
}

/** Routes a client's calls to the `inPlace` call that made them. */
class Scopes implements Caller {
  readonly current = new AsyncLocalStorage<InPlace>();
  readonly open = new Set<InPlace>();

  async call<Response>(method: string, request: object): Promise<Response> {
    // A web server that was started before the test submits from outside of its context.
    const scope = this.current.getStore() ?? (this.open.size === 1 ? [...this.open][0] : undefined);
    if (!scope)
      throw new Error(`${method} was called outside of several overlapping \`inPlace\` calls; run these tests sequentially`);
    return scope.call(method, request);
  }
}

/**
 * Runs tasks inline: during `test`, each task that the worker's client submits runs immediately, with the same JSON
 * round trip and schemas as with a server. A handler's exception is thrown by the submit call. Delays, retries, unique
 * keys and limits don't apply. Returns the tasks that ran, in the order in which they started.
 *
 * ```ts
 * const ran = await inPlace(worker, () => corndogs.submit(sendMail, { order: 7 }));
 * ```
 */
export async function inPlace(worker: Worker, test: () => unknown, options: InPlaceOptions = {}): Promise<Task[]> {
  checkNames(options, ["signals", "replay"]);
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
  return [...standIn.ran.values()].map(({ task }) => taskOf(task));
}

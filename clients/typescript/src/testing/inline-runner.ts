/** Runs a task with its children and next tasks on a virtual clock. */

import { describe, Suspended } from "../errors.js";
import { toBase64 } from "../platform.js";
import * as wire from "../wire.js";
import { Attempt, MAX_RESULT_BYTES } from "../worker/job.js";
import { UnknownWinner } from "../worker/races.js";
import { argumentsOf, type Returned } from "../worker/registry.js";
import type { Worker } from "../worker/worker.js";
import { InlineTask, type TaskHost } from "./inline-task.js";
import { VirtualClock } from "./virtual-clock.js";

/** Whether a parent receives this child's outcome. Without a result, the child's next task takes its place. */
function isAnswer({ next, outcome }: InlineTask): boolean {
  return !next || outcome.resultMissing !== undefined || (outcome.result ?? toBase64("null")) !== toBase64("null");
}

export class InlineRunner implements TaskHost {
  /** By uuid, in the order in which they started. */
  readonly tasks = new Map<string, InlineTask>();
  readonly replies = new Map<string, wire.Step>();
  readonly signals: TaskHost["signals"];
  readonly replay: boolean;
  readonly #worker: Worker;

  constructor(worker: Worker, signals: TaskHost["signals"], replay: boolean) {
    this.#worker = worker;
    this.signals = signals;
    this.replay = replay;
  }

  /** Throws the error that makes the task, or one of its next tasks, dead. */
  async run(submit: wire.Submit, prepare: (task: InlineTask) => void): Promise<InlineTask> {
    const clock = new VirtualClock();
    const root = new InlineTask(submit, clock, this);
    let ended: PromiseSettledResult<void> | undefined;
    prepare(root);
    clock.spawn(async () => {
      [ended] = await Promise.allSettled([this.#runChain(root)]);
    });
    for (await clock.run(); !ended; await clock.run()) {
      const stuck = [...this.tasks.values()].findLast((each) => each.clock === clock && each.suspension)?.suspension;
      const error = new Error(
        `the task would wait indefinitely for ${stuck?.waits[0]?.name}; pass it in the \`signals\` or \`inputs\` of \`inPlace\``,
      );
      if (!stuck) throw error;
      stuck.wake(error);
    }
    if (ended.status === "rejected") throw ended.reason;
    return root;
  }

  startChild(parent: InlineTask, { name, child }: wire.Wait): InlineTask {
    const inherited = {
      priority: child?.priority ?? parent.task.priority,
      metadata: { ...parent.task.metadata, ...child?.metadata },
    };
    const started = new InlineTask({ ...(child as wire.Submit), ...inherited }, parent.clock, this);
    // The parent receives an error as a `ChildFailed`.
    parent.clock.spawn(() => this.#runChain(started, (last) => parent.childEnded(name, last)).catch(() => {}));
    return started;
  }

  async #runChain(first: InlineTask, tellParent?: (last: InlineTask) => void): Promise<void> {
    for (let current: InlineTask | undefined = first; current; current = current.next) {
      let further: wire.Submit[];
      try {
        further = await this.#runOne(current, tellParent !== undefined);
      } finally {
        if (isAnswer(current)) {
          tellParent?.(current);
          tellParent = undefined;
        }
      }
      for (const submit of further) {
        const running = this.#runChain(new InlineTask(submit, first.clock, this));
        await (tellParent ? running.catch(() => {}) : running);
      }
    }
  }

  /** Returns the tasks that it has submitted in addition to its next task. */
  async #runOne(current: InlineTask, isChild: boolean): Promise<wire.Submit[]> {
    const { task, clock } = current;
    this.tasks.set(task.uuid, current);
    const delayS = Math.ceil((Number(task.notBefore ?? 0) / 1e6 - Date.now()) / 1000);
    if (delayS > 0) await clock.block((wake) => clock.after(1000 * delayS, wake));
    task.keepResult ||= isChild;
    let completion: wire.Complete | undefined;
    try {
      while (!completion && current.isLive) completion = await this.#attempt(current);
    } catch (error) {
      Object.assign(task, { currentState: "dead", lastError: describe(error) });
      await this.#worker.handlers.notifyDead(task, this.#worker.client.connection.log);
      throw error;
    }
    if (current.wasToldOfCancel) current.cancel(true);
    if (!completion || !current.isLive) return [];

    const { nextTask, furtherTasks = [], readSignals, ...outcome } = completion;
    const bytes = Buffer.byteLength(outcome.result ?? "", "base64");
    const resultMissing = `the result is too large to store: ${bytes} bytes, maximum ${MAX_RESULT_BYTES}`;
    current.outcome = isChild || bytes <= MAX_RESULT_BYTES ? outcome : { resultMissing };
    task.currentState = "completed";
    current.next = nextTask && this.#nextOf(current, nextTask, readSignals?.names ?? []);
    return furtherTasks;
  }

  #nextOf(
    { task, clock, values, handlesCancel }: InlineTask,
    submit: wire.Submit,
    readSignals: string[],
  ): InlineTask | undefined {
    const next = new InlineTask(submit, clock, this);
    if (!task.uniqueKey || submit.uniqueKey !== task.uniqueKey || submit.queue !== task.queue) return next;
    values.handOver(next.values, readSignals);
    if (submit.metadata?.[wire.FUNCTION] !== task.metadata?.[wire.FUNCTION]) return task.isCanceling ? undefined : next;
    next.handlesCancel = handlesCancel;
    next.task.isCanceling = task.isCanceling;
    return next;
  }

  /** Runs the handler once. Returns `undefined` if it must be replayed. */
  async #attempt(current: InlineTask): Promise<wire.Complete | undefined> {
    const [{ client, handlers }, { task }] = [this.#worker, current];
    const registration = handlers.find(task);
    task.stepCount = current.values.steps.size;
    const attempt = new Attempt(task, client, new AbortController().signal, {
      progress: (progress) => Object.assign(task, { progress }),
      used: (used) => Object.assign(task, { used }),
      step: registration.batch ? undefined : (operation) => current.perform(operation),
      hasRecovery: true,
      hasOrder: true,
      isInline: true,
      now: () => current.clock.now,
    });
    try {
      const args = await argumentsOf(task, registration.definition);
      const [returned] = (await handlers.call(registration, [{ args, attempt }], attempt.job)) as [Returned];
      if ("error" in returned) throw returned.error;
      return await attempt.completion(registration.definition, returned.value);
    } catch (error) {
      if (error instanceof Suspended && !(error instanceof UnknownWinner)) return undefined;
      throw error;
    } finally {
      attempt.hasReturned = true;
    }
  }
}

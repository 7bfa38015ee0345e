/** Runs a task with its children and next tasks on a virtual clock. */

import { Latch } from "../abort.js";
import { describe, Suspended } from "../errors.js";
import { toBase64 } from "../platform.js";
import { functionOf, SHARED_KEY } from "../shared-keys.js";
import type * as wire from "../wire.js";
import { Attempt, MAX_RESULT_BYTES } from "../worker/job.js";
import { UnknownWinner } from "../worker/races.js";
import { argumentsOf, type Returned } from "../worker/registry.js";
import type { Worker } from "../worker/worker.js";
import { rejectionOf } from "./inline-checks.js";
import { InlineKeys, keyOf } from "./inline-keys.js";
import { InlineTask, type TaskHost } from "./inline-task.js";
import { InlineTimeLimit } from "./inline-time-limit.js";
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
  readonly warn: (message: string) => void;
  readonly keys: InlineKeys;
  readonly #worker: Worker;
  /** By uuid, including those that have not started. */
  readonly #created = new Map<string, InlineTask>();
  /** The joins that wait for a dead part, directly or not. */
  readonly #blocked = new Set<InlineTask>();
  readonly #ends = new WeakMap<VirtualClock, Promise<unknown>>();
  readonly #standIns = new Map<string, string>();
  /** By child, the callbacks of the parents that await it. Children with one unique key are one task. */
  readonly #parents = new Map<InlineTask, ((last: InlineTask) => void)[]>();

  constructor(worker: Worker, signals: TaskHost["signals"], replay: boolean) {
    this.#worker = worker;
    this.signals = signals;
    this.replay = replay;
    this.warn = worker.client.connection.warn;
    this.keys = new InlineKeys(this.warn);
  }

  /** Returns the task that a server would return instead of creating one. */
  existing(submit: wire.Submit): InlineTask | undefined {
    const found = this.#created.get(submit.uuid ?? "") ?? this.keys.holderOf(submit);
    if (found) this.standIn(found.task, submit);
    return found;
  }

  /** Lets a task take the place of a submit that created none, as a part of a join. */
  standIn({ uuid }: wire.Task, submit: wire.Submit): void {
    if (submit.uuid) this.#standIns.set(submit.uuid, uuid);
  }

  #create(submit: wire.Submit, clock: VirtualClock): InlineTask {
    const after = submit.after && [...new Set(submit.after.map((uuid) => this.#standIns.get(uuid) ?? uuid))];
    const created = new InlineTask({ ...submit, after }, clock, this);
    const rejection = rejectionOf(created.submit, (uuid) => this.#created.has(uuid));
    if (rejection) this.warn(`${functionOf(submit)}: a server would reject this task: ${rejection}`);
    this.#created.set(created.task.uuid, created);
    this.keys.add(created);
    if (submit.before?.length) this.warn(`${functionOf(submit)}: \`before\` has no effect in \`inPlace\`; use \`withServer\``);
    return created;
  }

  /** Throws the error that makes the task, or one of its next tasks, dead. */
  async run(submit: wire.Submit, prepare: (task: InlineTask) => void): Promise<InlineTask> {
    const clock = new VirtualClock();
    const ended = new Latch();
    this.#ends.set(clock, ended.promise);
    try {
      return await this.#runRoot(this.#create(submit, clock), prepare);
    } finally {
      ended.set();
    }
  }

  /** Resolves once the submit that runs a task returns. */
  async endOf({ clock }: InlineTask): Promise<void> {
    await this.#ends.get(clock);
  }

  async #runRoot(root: InlineTask, prepare: (task: InlineTask) => void): Promise<InlineTask> {
    const { clock } = root;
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
    this.keys.checkChild(parent.task, name, child as wire.Submit);
    const { [SHARED_KEY]: _, ...labels } = parent.task.metadata ?? {};
    const inherited = {
      priority: child?.priority ?? parent.task.priority,
      metadata: { ...labels, ...child?.metadata },
    };
    const holder = this.keys.holderOf(child as wire.Submit);
    const isShared = holder?.clock === parent.clock && this.#parents.has(holder);
    const started = isShared ? holder : this.#create({ ...(child as wire.Submit), ...inherited }, parent.clock);
    this.#parents.set(started, [...(this.#parents.get(started) ?? []), (last) => parent.childEnded(name, last)]);
    const tellParents = (last: InlineTask) => {
      for (const tell of this.#parents.get(started) ?? []) tell(last);
    };
    // The parent receives an error as a `ChildFailed`.
    if (!isShared) parent.clock.spawn(() => this.#runChain(started, tellParents).catch(() => {}));
    return started;
  }

  async #runChain(first: InlineTask, tellParent?: (last: InlineTask) => void): Promise<void> {
    for (let current: InlineTask | undefined = first; current; current = current.next) {
      let further: InlineTask[];
      try {
        further = await this.#runOne(current, tellParent !== undefined);
      } finally {
        if (isAnswer(current)) {
          tellParent?.(current);
          tellParent = undefined;
        }
      }
      for (const task of further) {
        const running = this.#runChain(task);
        await (tellParent ? running.catch(() => {}) : running);
      }
    }
  }

  /** Returns the tasks that it has submitted in addition to its next task. */
  async #runOne(current: InlineTask, isChild: boolean): Promise<InlineTask[]> {
    const { task, clock } = current;
    this.tasks.set(task.uuid, current);
    const delayS = Math.ceil((Number(task.notBefore ?? 0) / 1e6 - Date.now()) / 1000);
    if (delayS > 0) await clock.block((wake) => clock.after(1000 * delayS, wake));
    task.keepResult ||= isChild;
    this.#checkParts(current);
    let completion: wire.Complete | undefined;
    try {
      while (!completion && current.isLive) completion = await this.#attempt(current);
    } catch (error) {
      Object.assign(task, { currentState: "dead", lastError: describe(error) });
      await this.#worker.handlers.notifyDead(task, this.#worker.client.connection.log);
      throw error;
    }
    if (current.wasToldOfCancel || (completion?.move && task.isCanceling)) current.cancel(true);
    if (!completion || !current.isLive) return [];
    if (completion.move) {
      current.next = this.#move(current, completion.move);
      return [];
    }

    const { nextTask, furtherTasks = [], readSignals, ...outcome } = completion;
    const bytes = Buffer.byteLength(outcome.result ?? "", "base64");
    const resultMissing = `the result is too large to store: ${bytes} bytes, maximum ${MAX_RESULT_BYTES}`;
    current.outcome = isChild || bytes <= MAX_RESULT_BYTES ? outcome : { resultMissing };
    task.currentState = "completed";
    if (!nextTask) return [];
    this.keys.passOn(task, [...furtherTasks, nextTask]);
    const further = furtherTasks.flatMap((submit) => (this.existing(submit) ? [] : this.#create(submit, clock)));
    if (!this.existing(nextTask)) current.next = this.#nextOf(current, nextTask, readSignals?.names ?? []);
    return further;
  }

  /** The task continues if a handler is defined for its next stage, and otherwise rests there. */
  #move(current: InlineTask, { newState: stage, payload, priority, readSignals }: wire.Move): InlineTask | undefined {
    const { task, submit, clock, values } = current;
    const keepsSteps = stage === task.stage;
    Object.assign(task, { stage, currentState: stage, payload: payload ?? task.payload, priority: priority ?? task.priority });
    const registration = this.#worker.handlers.ofStage(task);
    if (!registration) return undefined;
    if (!keepsSteps) task.maxAttempts = registration.fallback?.fallbackMaxAttempts ?? submit.maxAttempts;
    Object.assign(task, { currentState: `${stage}-working`, attempt: Number(task.attempt) + 1, notBefore: undefined });
    const next = new InlineTask(submit, clock, this, task);
    if (keepsSteps) Object.assign(next, { values });
    else values.handOver(next.values, readSignals?.names ?? []);
    this.keys.add(next);
    return next;
  }

  #checkParts(join: InlineTask): void {
    const { after = [], ifPartFails } = join.submit;
    const parts = after.flatMap((uuid) => this.#created.get(uuid) ?? []);
    const failed = (state: string) =>
      ifPartFails !== "IF_PART_FAILS_RUN" && parts.find(({ task }) => task.currentState === state);
    const [dead, canceled] = [failed("dead"), failed("canceled")];
    if (ifPartFails === "IF_PART_FAILS_CANCEL" && (dead || canceled)) join.cancel(true);
    else if (canceled)
      Object.assign(join.task, { currentState: "dead", lastError: `its part ${canceled.task.uuid} is canceled` });
    else if (dead || parts.some((part) => this.#blocked.has(part))) {
      join.task.currentState = join.task.stage;
      this.#blocked.add(join);
    }
  }

  #nextOf(
    { task, clock, values, handlesCancel }: InlineTask,
    submit: wire.Submit,
    readSignals: string[],
  ): InlineTask | undefined {
    const continues = task.uniqueKey && keyOf(submit) === keyOf(task);
    const isSameFunction = functionOf(submit) === functionOf(task);
    if (continues && task.isCanceling && !isSameFunction) return undefined;
    const next = this.#create(submit, clock);
    if (continues) values.handOver(next.values, readSignals);
    if (!continues || !isSameFunction) return next;
    next.handlesCancel = handlesCancel;
    next.task.isCanceling = task.isCanceling;
    return next;
  }

  /** Runs the handler once. Returns `undefined` if it must be replayed. */
  async #attempt(current: InlineTask): Promise<wire.Complete | undefined> {
    const [{ client, handlers }, { task }] = [this.#worker, current];
    const registration = handlers.find(task);
    task.stepCount = current.values.steps.size;
    const limit = new InlineTimeLimit(registration, this.warn);
    const attempt = new Attempt(task, client, new AbortController().signal, {
      progress: (progress) => Object.assign(task, { progress }),
      used: (used) => Object.assign(task, { used }),
      step: registration.batch ? undefined : (operation) => limit.during(operation, () => current.perform(operation)),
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
      limit.check();
    }
  }
}

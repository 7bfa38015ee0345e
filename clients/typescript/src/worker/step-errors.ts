/** Saves and restores the errors of steps, and tracks those that a handler may have caught. */

import { describe, StepFailed } from "../errors.js";
import { toBase64, truncate } from "../platform.js";
import { jsonOrText } from "../responses.js";
import { jsonOf } from "../values.js";
import type * as wire from "../wire.js";
import { classNamesOf, isExpected, restoreClasses } from "./error-classes.js";
import { detailsOf } from "./error-details.js";

const MAX_ERROR_BYTES = 8192;
const MAX_CAUSES = 10;
const CLASSES = "corndogs.classes";

/** Returns the JSON of as many plain properties as fit. */
function propertiesOf(error: unknown): string {
  if (typeof error !== "object" || error === null) return "{}";
  const own = Object.entries(Object.getOwnPropertyDescriptors(error)).filter(([, { enumerable }]) => enumerable);
  const stack = truncate(detailsOf(error)?.stackTrace ?? "", MAX_ERROR_BYTES / 2) || undefined;
  let kept = {};
  const keep = (key: string, value: unknown) => {
    const more = { ...kept, [key]: value };
    const json = jsonOf(more, false);
    if (json && Buffer.byteLength(json) <= MAX_ERROR_BYTES) kept = more;
  };
  keep("name", (error as Error).name);
  for (const [key, { value }] of own) keep(key, value);
  keep(CLASSES, classNamesOf(error, kept));
  keep("stack", stack);
  return jsonOf(kept, false) as string;
}

/** Describes one more failure of a step. */
export function failureOf(error: unknown, stored: wire.Step | undefined): { failure: wire.StepFailure; value: string } {
  const { message } = Object(error);
  const failure = {
    errorType: detailsOf(error)?.errorType ?? "Error",
    message: truncate(typeof message === "string" ? message : describe(error), 1024),
    count: Number(stored?.failure?.count ?? 0) + 1,
  };
  return { failure, value: toBase64(propertiesOf(error)) };
}

export function restore({ name, value, failure }: wire.Step): StepFailed {
  const { errorType = "Error", message = "", count = 1, hasPolicy } = failure ?? {};
  const { [CLASSES]: classes, ...properties } = { name: errorType, message, ...Object(jsonOrText(value)) };
  const cause = Object.defineProperties(new Error(), Object.getOwnPropertyDescriptors(properties));
  if (cause.name === "Error") cause.name = errorType;
  const error = new StepFailed(name, errorType, Number(count), cause);
  if (hasPolicy) return error;
  // Without a policy, the handler was written to recognize the original error.
  restoreClasses(error, Array.isArray(classes) ? classes : []);
  return Object.defineProperties(error, Object.getOwnPropertyDescriptors(properties));
}

/** The errors that steps and waits have thrown. If the handler begins new work, it has caught them. */
export class ThrownErrors {
  /** Whether this run has replayed the failure of a last attempt, whose compensation it must continue. */
  hasUsedAllAttempts = false;
  readonly #names = new Map<unknown, string>();
  readonly #unreported = new Map<string, wire.CaughtError>();
  /** By step, the copies of errors that the handler has caught in an earlier run, but not yet in this one. */
  readonly #unrecognized = new Map<string, Error>();
  #hasReportedUnsaved = false;

  get unreported(): wire.CaughtError[] {
    return [...this.#unreported.values()];
  }

  /** Whether a step has failed without the server's knowledge. */
  get hasUnsaved(): boolean {
    return this.unreported.some(({ failure }) => failure);
  }

  get preventsProgress(): boolean {
    return this.#hasReportedUnsaved || this.hasUnsaved;
  }

  addUnsaved(error: unknown, caught: wire.CaughtError, isFinal: boolean): void {
    this.hasUsedAllAttempts = isFinal;
    this.#names.set(error, caught.name);
    this.#unreported.set(caught.name, caught);
  }

  /** Lets the attempt's failure name the step, without counting towards the step's failures. */
  addUncounted(error: unknown, name: string): void {
    this.#names.set(error, name);
  }

  addSaved(error: Error, { name, isHandled, failure }: wire.Step): Error {
    if (failure && !failure.hasPolicy) {
      this.hasUsedAllAttempts = true;
      this.#unrecognized.set(name, error);
    }
    this.#names.set(error, name);
    if (!isHandled) this.#unreported.set(name, { name });
    return error;
  }

  /** A handler that gets to the work that followed a final failure has recognized its copy. */
  noteReached(name: string, values: ReadonlyMap<string, wire.Step>): void {
    this.#unrecognized.delete(name);
    const { source = "pending", failure } = values.get(name) ?? {};
    if (this.#unrecognized.size === 0 || (source === "failure" && !failure?.hasPolicy)) return;
    for (const earlier of values.keys()) {
      if (earlier === name && source !== "pending") return;
      this.#unrecognized.delete(earlier);
    }
  }

  /** Returns the step whose copied error has ended the handler, although it caught the original. */
  unrecognizedStep(error: unknown): string | undefined {
    const isCause = (name: string, { message }: Error) =>
      this.nameOf(error) === name || (message && describe(error).includes(message));
    return [...this.#unrecognized].find(([name, copy]) => !isExpected(copy) && isCause(name, copy))?.[0];
  }

  forget(name: string): void {
    this.#unreported.delete(name);
  }

  markReported(caught: wire.CaughtError[]): void {
    this.#hasReportedUnsaved ||= caught.some(({ failure }) => failure);
    for (const each of caught) if (this.#unreported.get(each.name) === each) this.forget(each.name);
  }

  nameOf(error: unknown, depth = MAX_CAUSES): string | undefined {
    return this.#names.get(error) ?? (error && depth > 0 ? this.nameOf((error as Error).cause, depth - 1) : undefined);
  }
}

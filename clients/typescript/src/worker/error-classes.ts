/** Lets the copy of a saved error pass `instanceof` for the classes of the original. */

import { Canceled, IS_INSTANCE, type Matchable, RetryAfter, StepFailed, Suspended } from "../errors.js";

const testedAsFinal = new WeakSet<Error>();
let isHookInstalled = false;

/** Lists the classes of a prototype chain, base classes first. */
function classesOf(prototype: object | null): { name: string }[] {
  return prototype ? [...classesOf(Object.getPrototypeOf(prototype)), prototype.constructor] : [];
}

/** Returns the names of an error's classes, unless their code could miss something in a copy with these properties. */
export function classNamesOf(error: object, kept: object): string[] | undefined {
  // A final failure must not ask for a retry or unwind the handler.
  if (!(error instanceof Error) || [RetryAfter, Suspended, Canceled].some((kind) => error instanceof kind)) return undefined;
  const losesProperty = Object.entries(Object.getOwnPropertyDescriptors(error)).some(
    ([key, { get, value }]) => !["message", "stack", "cause"].includes(key) && (get || (value !== undefined && !(key in kept))),
  );
  const classes = classesOf(Object.getPrototypeOf(error));
  const hasPrivateMembers = classes.some((each) => String(each).includes(".#"));
  return losesProperty || hasPrivateMembers ? undefined : classes.map(({ name }) => name);
}

/** JavaScript can't look up a class by name, so a new process learns of one only when the handler tests for it. */
function installHook(): void {
  if (isHookInstalled) return;
  const inherited = Error[Symbol.hasInstance];
  function hasInstance(this: { prototype: object }, value: unknown): boolean {
    return inherited.call(this, value) || (inherited.call(Error, value) && (value as Matchable)[IS_INSTANCE]?.(this) === true);
  }
  isHookInstalled = Reflect.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, configurable: true });
}

export function restoreClasses(copy: StepFailed, names: unknown[]): void {
  const isInstance: Matchable[typeof IS_INSTANCE] = ({ prototype, kind }) => {
    if (kind === StepFailed.kind) testedAsFinal.add(copy);
    if (Object.prototype.isPrototypeOf.call(prototype, copy)) return true;
    // The prototype supplies the methods that the handler may now call.
    return classesOf(prototype).every(({ name }, at) => name === names[at]) && Reflect.setPrototypeOf(copy, prototype);
  };
  Object.defineProperty(copy, IS_INSTANCE, { value: isInstance });
  if (names.length > classesOf(Error.prototype).length) installHook();
}

/** Whether the handler has tested a copy for `StepFailed`, and thus expects one. */
export function isExpected(copy: Error): boolean {
  return testedAsFinal.has(copy);
}

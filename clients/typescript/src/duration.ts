/** Durations. */

/** A duration, such as `{ minutes: 5 }`; its fields are added. The server uses whole seconds, so it is rounded up. */
export interface Span {
  readonly days?: number;
  readonly hours?: number;
  readonly minutes?: number;
  readonly seconds?: number;
  readonly milliseconds?: number;
}

const UNITS = { days: 86_400_000, hours: 3_600_000, minutes: 60_000, seconds: 1000, milliseconds: 1 };

/** Timers with a longer delay fire immediately. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

/** Converts a duration to milliseconds. Throws for a plain number, which has no unit, and below `least`. */
export function milliseconds(name: string, span: Span, least = 0): number {
  const units = Object.keys(UNITS) as (keyof Span)[];
  const isSpan = typeof span === "object" && span !== null && units.some((unit) => unit in span);
  if (!isSpan || Object.keys(span).some((key) => !(key in UNITS))) {
    throw new TypeError(
      `${name}: must be a duration such as { seconds: 5 }, with ${units.join(", ")}; got ${JSON.stringify(span)}`,
    );
  }
  const sum = units.reduce((sum, unit) => sum + (span[unit] ?? 0) * UNITS[unit], 0);
  if (!(sum >= least && sum < Infinity)) throw new RangeError(`${name}: must be finite and not negative, got ${sum} ms`);
  return sum;
}

/** Converts a duration to whole seconds, rounded up. Passes `undefined` through. */
export function seconds(name: string, span: Span): number;
export function seconds(name: string, span: Span | undefined): number | undefined;
export function seconds(name: string, span: Span | undefined): number | undefined {
  // 1.1 hours are 3960000.0000000005 ms.
  return span === undefined ? undefined : Math.ceil(Math.round(milliseconds(name, span) * 1000) / 1e6);
}

/** Replaces a negative duration, such as the time until a date that has passed, with zero. */
export function nonNegative(name: string, span: Span): Span {
  return { milliseconds: Math.max(milliseconds(name, span, -Infinity), 0) };
}

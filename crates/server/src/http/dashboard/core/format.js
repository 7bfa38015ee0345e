// Formatting of numbers, durations and timestamps.
import { mask } from "./settings.js";

export const number = value => Number(value ?? 0);
export const sumOf = (rows, field) => rows.reduce((sum, row) => sum + number(row?.[field]), 0);
export const count = value => number(value).toLocaleString("en");
/** A count, or a dash for zero. */
export const countOrDash = value => (number(value) ? count(value) : "–");
/** A count with its noun, as in `1 task` or `2 tasks`. */
export const counted = (value, noun) => `${count(value)} ${noun}${number(value) === 1 ? "" : "s"}`;

const UNITS = [["d", 86400000], ["h", 3600000], ["min", 60000], ["s", 1000]];

/** Formats a duration. */
export function duration(ms) {
  if (!Number.isFinite(ms) || ms <= 0) return "–";
  if (ms < 1000) return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
  const [unit, length] = UNITS.find(([, length]) => ms >= length);
  const value = ms / length;
  return `${value < 10 && unit !== "min" ? value.toFixed(1) : Math.floor(value)} ${unit}`;
}

/** Formats a duration with two units, as in `1 min 58 s`. */
export function exactDuration(ms) {
  if (!(ms >= 60000)) return duration(ms);
  const [[unit, length], [next, nextLength]] = UNITS.filter(([, length]) => ms >= length);
  const rest = Math.floor((ms % length) / nextLength);
  return `${Math.floor(ms / length)} ${unit}${rest ? ` ${rest} ${next}` : ""}`;
}

export const micros = us => duration(number(us) / 1000);
/** Converts nanoseconds since the Unix epoch to milliseconds. */
export const ms = ns => number(ns) / 1e6;

const UTC = "corndogs.utc";
/** Whether this browser shows times in UTC rather than in the local time zone. */
export const isUtc = () => localStorage.getItem(UTC) === "yes";
/** Sets the preference. Other tabs receive the same `storage` event from the browser. */
export function showUtc(is) {
  localStorage.setItem(UTC, is ? "yes" : "no");
  dispatchEvent(new Event("storage"));
}
const dateTime = date => (isUtc() ? date.toISOString().slice(0, 19).replace("T", " ") : date.toLocaleString("sv"));

/** Formats a timestamp, as in `2026-12-24 18:00:00`. The page header shows the time zone. */
export const timestamp = ns => (number(ns) ? dateTime(new Date(ms(ns))) : "–");
export const clock = ms => dateTime(new Date(ms)).slice(11);
export const zone = () => (isUtc() ? "UTC" : new Intl.DateTimeFormat("en-GB", { timeZoneName: "short" }).formatToParts().find(part => part.type === "timeZoneName").value);
/** Converts a timestamp to and from the value of a `datetime-local` field, to the minute. */
export const toFieldValue = ns => timestamp(ns).slice(0, 16).replace(" ", "T");
export const fromFieldValue = text => `${BigInt(new Date(isUtc() && /T[\d:.]+$/.test(text) ? `${text}Z` : text).getTime() || 0) * 1000000n}`;
/** Formats a timestamp for a URL, in UTC, because the link may be opened in another time zone. */
export const isoTimestamp = ns => (number(ns) ? new Date(ms(ns)).toISOString() : "");
export function ago(ns) {
  const past = Date.now() - ms(ns);
  // Allow for clock skew. A task can also have a future timestamp if the cluster's clock was set back.
  const text = past < -60_000 ? `in ${duration(-past)}` : `${duration(Math.max(1, past))} ago`;
  return number(ns) ? text : "–";
}
export const percent = (part, whole) => (number(whole) ? `${Math.round((100 * number(part)) / number(whole))}%` : "–");

/** Formats a number of bytes. */
export function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, number(bytes))) / 10));
  return `${(number(bytes) / 1024 ** power).toFixed(power ? 1 : 0)} ${units[power]}`;
}

/** Turns a server message into a sentence, with a capital letter and a final period. */
export const sentence = text => `${text[0].toUpperCase()}${text.slice(1).replace(/\.$/, "")}.`;

/** The number of failed and timed-out attempts in these event counts. */
export const failed = events => number(events?.failed) + number(events?.timedOut);

/** The number of attempts that ended with a completion, or with a move to another stage. */
export const succeeded = events => number(events?.completed) + number(events?.moved);

/** Claims are not the denominator, because a durable function is claimed again after each wait. */
export const failureRate = events => percent(failed(events), failed(events) + succeeded(events));

export const bytesOf = base64 => Uint8Array.from(atob(base64 ?? ""), letter => letter.charCodeAt(0));
export const base64Of = text => btoa(Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join(""));

/** Decodes base64 as masked text, truncated to `most` characters. */
export function excerpt(base64 = "", most) {
  const text = mask(new TextDecoder().decode(bytesOf(base64), { stream: true }));
  return text.length > most ? `${text.slice(0, most)}…` : text;
}

const TIME_UNITS = [["day", 86400], ["hour", 3600], ["minute", 60], ["second", 1]];

/** Formats seconds, as in `1 minute` or `90 minutes`. */
export function formatSeconds(seconds) {
  const [unit, one] = TIME_UNITS.find(([, one]) => seconds % one === 0);
  return `${count(seconds / one)} ${unit}${seconds === one ? "" : "s"}`;
}

/** Formats a future time, without the date if it is within 12 hours. */
export const futureTime = ns => (ms(ns) - Date.now() < 12 * 3600000 ? clock(ms(ns)) : timestamp(ns));
/** Formats a time to the minute, with its date unless that is today. */
export const datedTime = ns => timestamp(ns).slice(0, 16).replace(dateTime(new Date()).slice(0, 11), "");
/** Formats a past or upcoming time to the minute, without the date if it is within 12 hours. */
export const shortTime = ns => (Math.abs(ms(ns) - Date.now()) < 12 * 3600000 ? clock(ms(ns)) : timestamp(ns)).replace(/:\d\d$/, "");

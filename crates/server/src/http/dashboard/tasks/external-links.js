// Links from a task to the operator's logs and traces (--logs-url and --traces-url).
import { ms } from "../core/format.js";
import { html } from "../core/html.js";
import { settings } from "../core/settings.js";

/** Widens the time range, to allow for clock skew between the server and the workers. */
const MARGIN_MS = 60000;
/** Other braces are literal: query languages use them. The server validates templates by the same rule. */
const PLACEHOLDER = /\{(\w+|metadata\.[\w./-]+)\}/g;

/** The values of the placeholders for a task. */
function placeholderValues({ uuid, queue, worker, run, attempt, metadata = {}, submitTime, updateTime }, hasEnded) {
  const [from, to] = [ms(submitTime) - MARGIN_MS, (hasEnded ? ms(updateTime) : Date.now()) + MARGIN_MS].map(Math.floor);
  const times = { from_ms: from, to_ms: to, from: new Date(from).toISOString(), to: new Date(to).toISOString() };
  const traceId = metadata.traceparent?.match(/^[0-9a-f]{2}-([0-9a-f]{32})-/)?.[1];
  const fields = { uuid, queue, worker, run, attempt, function: metadata.function, trace_id: traceId, ...times };
  return new Map([...Object.entries(fields), ...Object.entries(metadata).map(([key, value]) => [`metadata.${key}`, value])]);
}

/** Returns nothing if a value is missing, or would change the URL's path. */
function expand(template, values) {
  const isUsable = ([, name]) => !/^\.{0,2}$/.test(values.get(name) ?? "");
  if (!template || ![...template.matchAll(PLACEHOLDER)].every(isUsable)) return undefined;
  return template.replace(PLACEHOLDER, (_, name) => encodeURIComponent(values.get(name)));
}

export function ExternalLinks({ task, hasEnded }) {
  const values = placeholderValues(task, hasEnded);
  const links = [["View logs", expand(settings.logsUrl, values)], ["View trace", expand(settings.tracesUrl, values)]];
  return links.map(([text, url]) => url && html`<a class="external" href=${url} target="_blank" rel="noreferrer">${text}</a>`);
}

// Extracts a task's arguments from its framework's envelope.
import { base64Of, bytesOf } from "../core/format.js";
import { JSON_TOKEN, isMasked } from "../core/settings.js";

/** Active Job's notes on how to restore a Ruby hash. */
const HASH_MARKERS = /,\s*"_aj_(symbol_keys|ruby2_keywords|hash_with_indifferent_access)":\s*(true|\[("\w+",?\s*)*\])/g;

/** The text of each complete value in a JSON object or array. `JSON.parse` would round large numbers, and reject the truncated payloads of lists. */
function members(json = "") {
  const found = new Map();
  let [depth, start, key] = [0, 0];
  for (const { 0: token, index } of json.matchAll(JSON_TOKEN)) {
    if (depth === 1 && ":,]}".includes(token)) {
      const text = json.slice(start, index).trim();
      if (token === ":") key = text.slice(1, -1);
      else found.set(key ?? found.size, text);
    }
    if (depth === 0 || (depth === 1 && ":,".includes(token))) start = index + 1;
    depth += "[{".includes(token) - "]}".includes(token);
  }
  return found;
}

function sidekiqArguments(json) {
  const job = members(json.includes('"jid"') ? json : "");
  if (!job.has("class") || !job.has("jid") || !job.get("args")?.startsWith("[")) return undefined;
  const activeJob = job.has("wrapped") && members(members(job.get("args")).get(0)).get("arguments");
  // Without the envelope, the mask would not see these names.
  if (isMasked('"args"') || (activeJob && isMasked('"arguments"'))) return undefined;
  return activeJob ? activeJob.replace(HASH_MARKERS, "") : job.get("args");
}

/** The arguments of a Celery, Sidekiq or Active Job task, as base64; nothing for other tasks. */
export function argumentsOf(payload, framework) {
  const json = framework ? framework.arguments : sidekiqArguments(new TextDecoder().decode(bytesOf(payload)));
  return json && base64Of(json);
}

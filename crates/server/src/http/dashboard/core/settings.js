// The server's options for the dashboard, and the masking of payload fields (--mask-fields).
import { explainLockout } from "./access.js";
import { ApiError, send } from "./api.js";

export const settings = {};

export const loadSettings = () => send("settings.json").then(response => response.json()).then(found => Object.assign(settings, found), error => {
  throw explainLockout(error, false) ? error : new ApiError("offline", "this node is not responding");
});

/** A string may lack its closing quote, because lists truncate payloads. */
export const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[[\]{},:]|[^\s[\]{},:"]+/g;
const MASK = '"•••"';

/** A Celery message has its arguments inside these strings, possibly encoded, so they are masked entirely. */
const ENCODED_KEYS = ['"body"', '"argsrepr"', '"kwargsrepr"'];
/** The second form is the truncated reply of the rpc:// backend. */
const isCeleryMessage = json => ['"content-type"', '"headers"', '"properties"'].every(key => json.includes(key)) || json.startsWith('{"body": "{\\"task_id\\"');

export function isMasked(key) {
  try {
    return settings.maskFields.some(field => JSON.parse(key).toLowerCase().includes(field.toLowerCase()));
  } catch {
    return false;
  }
}

/** Masks the value of a search condition such as `token=s3cr3t`. */
export const maskCondition = text => text.replace(/^([^=]+)=.*/s, (all, path) => (isMasked(JSON.stringify(path)) ? `${path}=•••` : all));

/** Replaces the values of masked fields, at any depth. Everything is masked until the settings have loaded. */
export function mask(json) {
  if (!settings.maskFields?.length) return settings.maskFields ? json : MASK;
  const encoded = isCeleryMessage(json) ? ENCODED_KEYS : ENCODED_KEYS.slice(1);
  let [key, previous, depth] = ["", "", 0];
  // Without the sticky flag, trailing whitespace would be searched again from each of its characters.
  return json.replace(new RegExp(`(\\s*)(${JSON_TOKEN.source})`, "gy"), (text, space, token) => {
    const starts = !depth && previous === ":" && (isMasked(key) || encoded.includes(key));
    [key, previous] = [previous, token];
    if (!starts && !depth) return text;
    depth += "[{".includes(token) - "]}".includes(token);
    return starts ? space + MASK : "";
  });
}

// A queue's settings, as one form that saves only the fields that were changed.
import { useState } from "../vendor/preact-htm.js";
import { call } from "../core/api.js";
import { count, ms, number, size } from "../core/format.js";
import { html } from "../core/html.js";

const BACKOFF = "defaultRetryBackoff.initial";

// `unset` describes an empty field, `usage` names the statistic that a limit restricts, and `requires` the field without which this one has no effect.
// The server rejects 0 in a field with `isLimit`, and -1 unsets it.
const SECTIONS = {
  "Time limit, retries and leases": [
    { name: "timeLimit", label: "Time limit per attempt (seconds)", unset: "none", help: "An attempt that runs longer fails, and may be retried. This also applies to running tasks." },
    { name: "defaultMaxAttempts", label: "Maximum attempts", unset: "set per task", isLimit: true },
    { name: BACKOFF, label: "Initial retry delay (seconds)", unset: "set per task" },
    { name: "defaultRetryBackoff.factorPercent", label: "Backoff factor (%)", unset: "200", requires: BACKOFF },
    { name: "defaultRetryBackoff.cap", label: "Maximum retry delay (seconds)", unset: "not set", requires: BACKOFF },
    { name: "defaultRetryBackoff.jitterPercent", label: "Jitter (%)", unset: "0", requires: BACKOFF },
    { name: "defaultClaimTimeout", label: "Lease duration (seconds)", unset: "server default" },
    { name: "defaultTimeout", label: "Task timeout (seconds)", unset: "server default", help: "This is a lease, which workers extend while a handler runs. To stop long tasks, set the time limit." },
  ],
  Limits: [
    { name: "maxInFlight", label: "Concurrency limit (running tasks)", unset: "unlimited", isLimit: true, usage: "inFlight" },
    { name: "rateLimit.amount", label: "Rate limit (tasks per period)", unset: "unlimited", isLimit: true },
    { name: "rateLimit.per", label: "Rate limit period (seconds)", unset: "1", requires: "rateLimit.amount" },
    { name: "maxClaimsPerS", label: "Average claims per second (allows bursts)", unset: "not set", isLimit: true, usage: "claimsUsed" },
    { name: "maxWaiting", label: "Maximum waiting tasks", unset: "unlimited", isLimit: true, usage: "waiting" },
    { name: "maxBytes", label: "Maximum size (bytes)", unset: "unlimited", isLimit: true, usage: "liveBytes", format: size },
  ],
  "Retention and notifications": [
    { name: "deadRetention", label: "Dead task retention (such as 30d)", unset: "indefinite", type: "retention", isLimit: true },
    { name: "retention", label: "Archive retention (such as 7d)", unset: "server default", type: "retention" },
    { name: "payloadRetention", label: "Payload retention (such as 12h, or off)", unset: "server default", type: "retention" },
    { name: "acceptableWait", label: "Acceptable wait before a notification (seconds; -1 for off)", unset: "server default", min: -1 },
  ],
  Groups: [
    { name: "groupBy", label: "Group by metadata key", unset: "none", type: "text" },
    { name: "maxInFlightPerGroup", label: "Concurrency limit per group", unset: "unlimited", isLimit: true, requires: "groupBy" },
    { name: "maxWaitingPerGroup", label: "Maximum waiting per group", unset: "unlimited", isLimit: true, requires: "groupBy" },
    { name: "fair", label: "Fair scheduling", type: "checkbox", requires: "groupBy", help: "The next task comes from the group with the fewest running tasks relative to its weight." },
  ],
  Ordering: [
    { name: "orderBy", label: "Process in order by metadata keys", unset: "none", type: "text", help: "Tasks with the same values are processed one at a time." },
    { name: "deadStopsOrder", label: "Block on dead tasks", type: "checkbox", requires: "orderBy", help: "A dead task blocks later ones with its values until it is requeued or purged." },
    { name: "dueOrder", label: "Order by due time", type: "checkbox", help: "Retries and scheduled tasks join the queue when they become due. Otherwise, they keep the position of their submit, except those of Celery and Sidekiq." },
  ],
};
const FIELDS = Object.values(SECTIONS).flat();

/** The server stores this for a backoff without a cap. */
const NO_CAP = String(365 * 86400);
/** The server replaces these settings as a whole. Each has a part that enables it, and defaults for the others. */
const COMPOUND = { defaultRetryBackoff: ["initial", {}], rateLimit: ["amount", { per: 1 }] };

const UNITS = { d: 86400, h: 3600, m: 60, s: 1 };

function formatRetention(seconds) {
  const [unit, length] = Object.entries(UNITS).find(([, length]) => seconds % length === 0);
  return seconds < 0 ? "off" : seconds ? `${seconds / length}${unit}` : "";
}

function parseRetention({ name, label }, text) {
  if (name === "payloadRetention" && text.trim() === "off") return -1;
  const [, amount, unit] = /^([1-9]\d*) ?([dhms])$/.exec(text.trim()) ?? [];
  if (!unit) throw new Error(`${label}: must be a number above 0 with the unit d, h, m or s`);
  return amount * UNITS[unit];
}

/** Whether the request's retentions would delete something now. `about` is a GetQueue response. */
async function deletesNow(request, { settings: { queue, deadRetention }, retention, payloadRetention, defaultRetention: usual = {}, readAt }) {
  const orForever = seconds => (seconds > 0 ? Number(seconds) : Infinity);
  const periods = {
    deadRetention: [orForever(deadRetention), orForever(request.deadRetention)],
    retention: [orForever(retention), request.retention === 0 && usual.isArchiveFull ? 0 : orForever(request.retention || usual.retention)],
    payloadRetention: [number(payloadRetention), Math.max(number(request.payloadRetention || usual.payloadRetention), 0)],
  };
  for (const [name, [before, after]] of Object.entries(periods)) {
    if (!(name in request) || after >= before) continue;
    const ago = seconds => `${BigInt(Math.max(Math.floor(ms(readAt)) - seconds * 1000, 1)) * 1000000n}`;
    const filter = { queue, ...(name === "deadRetention" ? { currentState: "dead" } : { isArchived: true }), updatedFrom: ago(before), updatedBefore: ago(after) };
    const { tasks, nextPageToken } = await call("ListTasks", { filter, pageSize: 1 });
    if (tasks?.length || nextPageToken) return true;
  }
  return false;
}

/** The value of a field for these settings: a text, which is empty if the setting is unset, or a boolean. */
function stored({ name, type }, settings) {
  const [setting, part] = name.split(".");
  const value = part ? settings[setting]?.[part] : settings[setting];
  if (type === "checkbox") return Boolean(value);
  if (type === "retention") return formatRetention(number(value));
  const text = [value ?? []].flat().join(", ");
  return (!type && text === "0") || (part === "cap" && text === NO_CAP) ? "" : text;
}

/** The SetQueue fields for these changes, each `[field, value]`. */
function requestOf(changes, settings) {
  const request = {};
  for (const [field, value] of changes) {
    const { name, type, isLimit } = field;
    const [setting, part] = name.split(".");
    if (part) request[setting] = { ...COMPOUND[setting][1], ...settings[setting], ...request[setting], [part]: value || (COMPOUND[setting][1][part] ?? 0) };
    else if (name === "orderBy") request[name] = value.split(",").map(key => key.trim());
    else if (value === "" && type !== "text") request[name] = isLimit ? -1 : 0;
    else if (type === "retention") request[name] = parseRetention(field, value);
    else request[name] = type === "text" ? value.trim() : value;
  }
  for (const [setting, [main]] of Object.entries(COMPOUND)) if (request[setting] && !number(request[setting][main])) request[setting] = {};
  // A new rate limit would otherwise reset this setting.
  if (request.rateLimit && settings.maxClaimsPerS) request.maxClaimsPerS ??= settings.maxClaimsPerS;
  return request;
}

const isRequired = ({ name }, changes) => changes.some(([other, value]) => other.requires === name && number(value));

function Field({ field: { name, label, unset, type = "number", isLimit, min = isLimit ? 1 : 0, usage, format = count, help }, value, before, stats, required, edit }) {
  const described = help && { "aria-describedby": `help-${name}` };
  const input = type === "checkbox"
    ? html`<label class="inline"><input type="checkbox" checked=${value} onChange=${event => edit(event.target.checked)} ...${described} />${label}</label>`
    : html`<label>${label}<input type=${type === "number" ? type : "text"} min=${type === "number" ? min : null} autocapitalize="none" placeholder=${unset} value=${value} required=${required} onInput=${event => edit(event.target.value)} ...${described} /></label>`;
  return html`<div class=${value === before ? "" : "changed"}>${input}
    ${value !== before && html`<p class="warning">${type === "checkbox" ? "Changed" : `Before: ${before || unset}`}</p>`}
    ${usage && number(before) > 0 && html`<p class="soft"><progress max=${before} value=${number(stats[usage])} aria-label=${`Usage of ${format(before)}`}></progress> ${format(stats[usage])} of ${format(before)}</p>`}
    ${help && html`<p class="soft" id=${`help-${name}`}>${help}</p>`}</div>`;
}

/** The settings that have a value, for the collapsed form. */
function describe(settings) {
  const set = FIELDS.map(field => [field, stored(field, settings)]).filter(([, value]) => value);
  return set.map(([{ label }, value]) => (value === true ? label : `${label}: ${value}`)).join(" · ") || "No time limit. Retries, limits, retention, groups and ordering use their defaults";
}

/** Names what the server has really changed: it also unsets the settings that required an unset one. */
function describeSaved(before, after = {}) {
  const changed = FIELDS.filter(field => stored(field, before) !== stored(field, after));
  return changed.length ? `Saved: ${changed.map(field => `${field.label}${stored(field, after) ? "" : " (unset)"}`).join(", ")}.` : "Nothing has changed.";
}

/** `about` is the polled GetQueue response. Fields that the user has not edited keep following it. */
export function SettingsForm({ queue, about, done, disabled }) {
  const [edits, setEdits] = useState({});
  const [outcome, setOutcome] = useState({});
  // Until the next poll, the response to the save is the newer one.
  const { settings = {}, retries } = outcome.about === about ? outcome.saved : about;
  const changes = FIELDS.filter(field => field.name in edits && edits[field.name] !== stored(field, settings)).map(field => [field, edits[field.name]]);
  const edit = field => value => {
    // A field with its stored value follows the server again, so that it cannot undo a colleague's change.
    setEdits(({ [field.name]: _, ...others }) => (value === stored(field, settings) ? others : { ...others, [field.name]: value }));
    setOutcome(({ about, saved }) => ({ about, saved }));
  };
  const save = async event => {
    event.preventDefault();
    if (!changes.length) return setOutcome({ ...outcome, message: "Nothing has changed." });
    try {
      // The other parts of a compound setting must be current, even if refreshing is paused.
      const latest = await call("GetQueue", { queue });
      const [current, isConfirmed] = [latest.settings, event.submitter?.name === "delete"];
      const request = requestOf(changes, current);
      if (!isConfirmed && (await deletesNow(request, latest))) return setOutcome({ deletes: true });
      const saved = await call("SetQueue", { queue, ...request });
      setEdits(now => Object.fromEntries(Object.entries(now).filter(([name, value]) => value !== edits[name])));
      setOutcome({ about, saved, message: describeSaved(current, saved.settings) });
      return done();
    } catch (error) {
      return setOutcome({ error });
    }
  };
  const input = field => html`<${Field} key=${field.name} field=${field} before=${stored(field, settings)} value=${edits[field.name] ?? stored(field, settings)} stats=${about.figures ?? {}} required=${isRequired(field, changes)} edit=${edit(field)} />`;
  return html`<details class="card settings"><summary><b>Settings</b> <span class="soft">${describe(settings)}</span></summary>
    <form aria-label="Settings" onSubmit=${save}><p class="soft">An empty field unsets a setting. To stop work, pause the queue.${retries && ` Retries, unless a task has its own policy: ${retries}.`}</p>
      ${Object.entries(SECTIONS).map(([title, fields]) => html`<fieldset disabled=${disabled}><legend>${title}</legend>${fields.map(input)}</fieldset>`)}
      <div class="row"><button class="primary" disabled=${disabled}>Save changes</button><button type="button" disabled=${disabled} onClick=${() => { setEdits({}); setOutcome({}); }}>Discard changes</button>
        ${outcome.deletes && html`<span class="hot" role="alert">Not saved: the shorter retention would delete tasks or their payloads now.</span><button class="danger" name="delete">Save and delete</button>`}
        <span role="status">${outcome.message}</span>${outcome.error && html`<span class="hot" role="alert">${outcome.error.message}</span>`}</div></form></details>`;
}

// A form that saves only the settings that were changed, and the fields of a queue.
import { useState } from "../vendor/preact-htm.js";
import { call } from "../core/api.js";
import { count, counted, ms, number, size } from "../core/format.js";
import { html } from "../core/html.js";

/** The fields of a backoff, which is the setting `name`. */
export const backoffFields = (name, unset) => [
  { name: `${name}.initial`, label: "Initial retry delay (seconds)", unset },
  { name: `${name}.factorPercent`, label: "Backoff factor (%)", unset: "200", requires: `${name}.initial` },
  { name: `${name}.cap`, label: "Maximum retry delay (seconds)", unset: "3600, or the initial delay", requires: `${name}.initial` },
  { name: `${name}.jitterPercent`, label: "Jitter (%)", unset: "0", requires: `${name}.initial` },
];

export const RATE_FIELDS = [
  { name: "rateLimit.amount", label: "Rate limit (tasks per period)", unset: "unlimited", isLimit: true },
  { name: "rateLimit.per", label: "Rate limit period (seconds)", unset: "1", requires: "rateLimit.amount" },
];

export const ATTEMPTS_HELP = "Each stage counts its own attempts. A change to the attempts or delays applies from each task's next claim.";

// `unset` describes an empty field, `usage` names the statistic that a limit restricts, and `requires` the field without which this one has no effect.
// The server rejects 0 in a field with `isLimit`, and -1 unsets it.
const SECTIONS = {
  "Time limit, retries and leases": [
    { name: "timeLimit", label: "Time limit per attempt (seconds)", unset: "none", help: "An attempt that runs longer fails, and may be retried. This also applies to running tasks." },
    { name: "defaultMaxAttempts", label: "Maximum attempts", unset: "set per task", isLimit: true, help: ATTEMPTS_HELP },
    ...backoffFields("defaultRetryBackoff", "set per task"),
    { name: "defaultClaimTimeout", label: "Lease duration (seconds)", unset: "server default" },
    { name: "defaultTimeout", label: "Task timeout (seconds)", unset: "server default", help: "This is a lease, which workers extend while a handler runs. To stop long tasks, set the time limit." },
  ],
  Limits: [
    { name: "maxInFlight", label: "Concurrency limit (running tasks)", unset: "unlimited", isLimit: true, usage: "inFlight" },
    ...RATE_FIELDS,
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
    {
      name: "orderBy", label: "Process in order by metadata keys", unset: "none", type: "text",
      help: "Tasks with the same values are processed one at a time. A task holds its key until it is finished. A dead holder blocks the others, unless the stage “dead” releases the key.",
    },
    {
      name: "deadStopsOrder", label: "Block on dead tasks", type: "checkbox", requires: "orderBy",
      help: "A dead task blocks its key even if it never held it, for example if it died before its first claim. Releasing the key in the stage “dead” overrides this.",
    },
    { name: "dueOrder", label: "Order by due time", type: "checkbox", help: "Retries and scheduled tasks join the queue when they become due. Otherwise, they keep the position of their submit, except those of Celery and Sidekiq." },
  ],
};
const fieldsOf = sections => Object.values(sections).flat();

/** The server stores this for a backoff without a cap. */
const NO_CAP = String(365 * 86400);
/** The server replaces these settings as a whole. Each has a part that enables it, and defaults for the others. */
const COMPOUND = { defaultRetryBackoff: ["initial", {}], retryBackoff: ["initial", {}], rateLimit: ["amount", { per: 1 }] };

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
  return request;
}

const isRequired = ({ name }, changes) => changes.some(([other, value]) => other.requires === name && value && value !== "0");

function Field({ field, helpId, value, before, stats, required, edit }) {
  const { label, unset, type = "number", isLimit, min = isLimit ? 1 : 0, usage, format = count, help } = field;
  const described = help && { "aria-describedby": helpId };
  const input = type === "checkbox"
    ? html`<label class="inline"><input type="checkbox" checked=${value} onChange=${event => edit(event.target.checked)} ...${described} />${label}</label>`
    : html`<label>${label}<input type=${type === "number" ? type : "text"} min=${type === "number" ? min : null} autocapitalize="none" placeholder=${unset} value=${value} required=${required} onInput=${event => edit(event.target.value)} ...${described} /></label>`;
  return html`<div class=${value === before ? "" : "changed"}>${input}
    ${value !== before && html`<p class="warning">${type === "checkbox" ? "Changed" : `Before: ${before || unset}`}</p>`}
    ${usage && number(before) > 0 && html`<p class="soft"><progress max=${before} value=${number(stats[usage])} aria-label=${`Usage of ${format(before)}`}></progress> ${format(stats[usage])} of ${format(before)}</p>`}
    ${help && html`<p class="soft" id=${helpId}>${help}</p>`}</div>`;
}

/** The settings that have a value, for the collapsed form. */
function describe(settings) {
  const set = fieldsOf(SECTIONS).map(field => [field, stored(field, settings)]).filter(([, value]) => value);
  const texts = set.map(([{ label }, value]) => (value === true ? label : `${label}: ${value}`));
  if (settings.stages) texts.push(`${counted(settings.stages.length, "stage")} with settings`);
  return texts.join(" · ") || "No time limit. Retries, limits, retention, groups and ordering use their defaults";
}

/** Names what the server has really changed: it also unsets the settings that required an unset one. */
function describeSaved(fields, before, after) {
  const changed = fields.filter(field => stored(field, before) !== stored(field, after));
  return changed.length ? `Saved: ${changed.map(field => `${field.label}${stored(field, after) ? "" : " (unset)"}`).join(", ")}.` : "Nothing has changed.";
}

/**
 * The form for the settings of a queue or a stage. `about` is the polled GetQueue response; fields that the user has not edited keep following it.
 *
 * In `scope`, `select` picks the edited settings from those of the queue, and `wrap` turns their changes into fields of SetQueue.
 * `risk` describes a save that requires confirmation.
 */
export function ChangesForm({ queue, scope: { id, label, sections, intro, select, wrap, risk }, about, done, disabled }) {
  const [edits, setEdits] = useState({});
  const [outcome, setOutcome] = useState({});
  // Until the next poll, the response to the save is the newer one.
  const newest = outcome.about === about ? outcome.saved : about;
  const [fields, settings] = [fieldsOf(sections), select(newest.settings ?? {})];
  const changes = fields.filter(field => field.name in edits && edits[field.name] !== stored(field, settings)).map(field => [field, edits[field.name]]);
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
      const [current, isConfirmed] = [select(latest.settings ?? {}), event.submitter?.name === "confirm"];
      const request = requestOf(changes, current);
      if (!isConfirmed && (await risk.applies(request, latest))) return setOutcome({ isRisky: true });
      const saved = await call("SetQueue", { queue, ...wrap(request) });
      setEdits(now => Object.fromEntries(Object.entries(now).filter(([name, value]) => value !== edits[name])));
      setOutcome({ about, saved, message: describeSaved(fields, current, select(saved.settings ?? {})) });
      return done();
    } catch (error) {
      return setOutcome({ error });
    }
  };
  const input = field => html`<${Field} key=${field.name} field=${field} helpId=${`${id}-help-${field.name}`} stats=${about.figures ?? {}}
    before=${stored(field, settings)} value=${edits[field.name] ?? stored(field, settings)} required=${isRequired(field, changes)} edit=${edit(field)} />`;
  return html`<form aria-label=${label} onSubmit=${save}><p class="soft">${intro(newest)}</p>
    ${Object.entries(sections).map(([title, fields]) => html`<fieldset disabled=${disabled}><legend>${title}</legend>${fields.map(input)}</fieldset>`)}
    <div class="row"><button class="primary" disabled=${disabled}>Save changes</button>
      <button type="button" disabled=${disabled} onClick=${() => { setEdits({}); setOutcome({}); }}>Discard changes</button>
      ${outcome.isRisky && html`<span class="hot" role="alert">Not saved: ${risk.warning}.</span><button class="danger" name="confirm">${risk.confirm}</button>`}
      <span role="status">${outcome.message}</span>${outcome.error && html`<span class="hot" role="alert">${outcome.error.message}</span>`}</div></form>`;
}

const QUEUE_SCOPE = {
  id: "queue",
  label: "Settings",
  sections: SECTIONS,
  intro: ({ retries }) => `An empty field unsets a setting. To stop work, pause the queue.${retries ? ` Retries, unless a task or its stage has its own policy: ${retries}.` : ""}`,
  select: settings => settings,
  wrap: request => request,
  risk: { applies: deletesNow, warning: "the shorter retention would delete tasks or their payloads now", confirm: "Save and delete" },
};

/** A queue's settings, collapsed. The children follow the form. */
export function SettingsForm({ children, ...props }) {
  return html`<details class="card settings"><summary><b>Settings</b> <span class="soft">${describe(props.about.settings ?? {})}</span></summary>
    <${ChangesForm} scope=${QUEUE_SCOPE} ...${props} />${children}</details>`;
}

// A queue's settings, as one form that saves only the fields that were changed.
import { useState } from "../vendor/preact-htm.js";
import { call } from "../core/api.js";
import { count, number, size } from "../core/format.js";
import { html } from "../core/html.js";

const BACKOFF = "defaultRetryBackoff.initial";

// `unset` describes an empty field, `usage` names the statistic that a limit restricts, and `requires` the field without which this one has no effect.
const SECTIONS = {
  "Time limit, retries and leases": [
    { name: "timeLimit", label: "Time limit per attempt (seconds)", unset: "none", help: "An attempt that runs longer fails, and may be retried. This also applies to running tasks." },
    { name: "defaultMaxAttempts", label: "Maximum attempts", unset: "set per task" },
    { name: BACKOFF, label: "Initial retry delay (seconds)", unset: "set per task" },
    { name: "defaultRetryBackoff.factorPercent", label: "Backoff factor (%)", unset: "200", requires: BACKOFF },
    { name: "defaultRetryBackoff.cap", label: "Maximum retry delay (seconds)", unset: "not set", requires: BACKOFF },
    { name: "defaultRetryBackoff.jitterPercent", label: "Jitter (%)", unset: "0", requires: BACKOFF },
    { name: "defaultClaimTimeout", label: "Lease duration (seconds)", unset: "server default" },
    { name: "defaultTimeout", label: "Task timeout (seconds)", unset: "server default", help: "This is a lease, which workers extend while a handler runs. To stop long tasks, set the time limit." },
  ],
  Limits: [
    { name: "maxInFlight", label: "Concurrency limit (running tasks)", unset: "unlimited", usage: "inFlight" },
    { name: "rateLimit.amount", label: "Rate limit (tasks per period)", unset: "unlimited" },
    { name: "rateLimit.per", label: "Rate limit period (seconds)", unset: "1", requires: "rateLimit.amount" },
    { name: "maxClaimsPerS", label: "Average claims per second (allows bursts)", unset: "not set", usage: "claimsUsed" },
    { name: "maxWaiting", label: "Maximum waiting tasks", unset: "unlimited", usage: "waiting" },
    { name: "maxBytes", label: "Maximum size (bytes)", unset: "unlimited", usage: "liveBytes", format: size },
  ],
  "Retention and notifications": [
    { name: "deadRetention", label: "Dead task retention (seconds)", unset: "indefinite" },
    { name: "retention", label: "Archive retention (seconds)", unset: "server default" },
    { name: "payloadRetention", label: "Payload retention (seconds; -1 for off)", unset: "server default", min: -1 },
    { name: "acceptableWait", label: "Acceptable wait before a notification (seconds; -1 for off)", unset: "server default", min: -1 },
  ],
  Groups: [
    { name: "groupBy", label: "Group by metadata key", unset: "none", type: "text" },
    { name: "maxInFlightPerGroup", label: "Concurrency limit per group", unset: "unlimited", requires: "groupBy" },
    { name: "maxWaitingPerGroup", label: "Maximum waiting per group", unset: "unlimited", requires: "groupBy" },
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

/** The value of a field for these settings: a text, which is empty if the setting is unset, or a boolean. */
function stored({ name, type }, settings) {
  const [setting, part] = name.split(".");
  const value = part ? settings[setting]?.[part] : settings[setting];
  if (type === "checkbox") return Boolean(value);
  const text = [value ?? []].flat().join(", ");
  return (!type && text === "0") || (part === "cap" && text === NO_CAP) ? "" : text;
}

/** The SetQueue fields for these changes, each `[field, value]`. */
function requestOf(changes, settings) {
  const request = {};
  for (const [{ name, type }, value] of changes) {
    const [setting, part] = name.split(".");
    if (part) request[setting] = { ...COMPOUND[setting][1], ...settings[setting], ...request[setting], [part]: value || (COMPOUND[setting][1][part] ?? 0) };
    else if (name === "orderBy") request[name] = value.split(",").map(key => key.trim());
    else request[name] = type === "text" ? value.trim() : type ? value : value || 0;
  }
  for (const [setting, [main]] of Object.entries(COMPOUND)) if (request[setting] && !number(request[setting][main])) request[setting] = {};
  // A new rate limit would otherwise reset this setting.
  if (request.rateLimit && settings.maxClaimsPerS) request.maxClaimsPerS ??= settings.maxClaimsPerS;
  return request;
}

const isRequired = ({ name }, changes) => changes.some(([other, value]) => other.requires === name && number(value));

function Field({ field: { name, label, unset, type = "number", min = 0, usage, format = count, help }, value, before, stats, required, edit }) {
  const described = help && { "aria-describedby": `help-${name}` };
  const input = type === "checkbox"
    ? html`<label class="inline"><input type="checkbox" checked=${value} onChange=${event => edit(event.target.checked)} ...${described} />${label}</label>`
    : html`<label>${label}<input type=${type} min=${type === "number" ? min : null} autocapitalize="none" placeholder=${unset} value=${value} required=${required} onInput=${event => edit(event.target.value)} ...${described} /></label>`;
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
      const { settings: current = {} } = await call("GetQueue", { queue });
      const saved = await call("SetQueue", { queue, ...requestOf(changes, current) });
      setEdits(now => Object.fromEntries(Object.entries(now).filter(([name, value]) => value !== edits[name])));
      setOutcome({ about, saved, message: describeSaved(current, saved.settings) });
      return done();
    } catch (error) {
      return setOutcome({ error });
    }
  };
  const input = field => html`<${Field} key=${field.name} field=${field} before=${stored(field, settings)} value=${edits[field.name] ?? stored(field, settings)} stats=${about.figures ?? {}} required=${isRequired(field, changes)} edit=${edit(field)} />`;
  return html`<details class="card settings"><summary><b>Settings</b> <span class="soft">${describe(settings)}</span></summary>
    <form aria-label="Settings" onSubmit=${save}><p class="soft">An empty field or 0 unsets a setting.${retries && ` Retries, unless a task has its own policy: ${retries}.`}</p>
      ${Object.entries(SECTIONS).map(([title, fields]) => html`<fieldset disabled=${disabled}><legend>${title}</legend>${fields.map(input)}</fieldset>`)}
      <div class="row"><button class="primary" disabled=${disabled}>Save changes</button><button type="button" disabled=${disabled} onClick=${() => { setEdits({}); setOutcome({}); }}>Discard changes</button>
        <span role="status">${outcome.message}</span>${outcome.error && html`<span class="hot" role="alert">${outcome.error.message}</span>`}</div></form></details>`;
}

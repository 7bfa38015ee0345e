// The audit log, with each record rendered as a sentence.
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Table, link, splitByNames } from "../core/components.js";
import { count, formatSeconds, ms, number, shortTime, timestamp } from "../core/format.js";
import { html } from "../core/html.js";

/** For this long, a user who is about to repeat a bulk operation is warned about the earlier one. */
const DUPLICATE_WINDOW_MS = 3600000;
/** Rejected calls are recorded every five seconds. */
const VISIT_MS = 6000;

/** Converts names such as `CancelTasks` and `last_error` to lower-case words. */
const words = name => name.replace(/_|\B(?=[A-Z])/g, " ").toLowerCase();
/** Describes fields in words. Metadata keys are user-defined, so they stay unchanged. */
const describeFields = (fields, named = words) => Object.entries(fields).map(([name, value]) =>
  `${named(name)} ${value === true ? "" : value === null ? "none" : Array.isArray(value) ? value.join(" and ") : typeof value === "object" ? describeFields(value, name === "metadata" ? String : words) : /_(from|before|time)$/.test(name) ? timestamp(value) : value}`.trim()).join(", ");

/** Parses a recorded request. The audit log truncates long ones, so this closes open brackets and drops an incomplete last value. */
function parseRequest(subject) {
  for (let text = subject; text; text = text.slice(0, Math.max(0, text.lastIndexOf(",")))) {
    const open = [];
    let isText = false;
    for (const [sign] of text.matchAll(/\\.|["[\]{}]/g)) {
      if (sign === '"') isText = !isText;
      else if (!isText && "[{".includes(sign)) open.unshift(sign === "[" ? "]" : "}");
      else if (!isText && "]}".includes(sign)) open.shift();
    }
    try { return JSON.parse(text + (isText ? '"' : "") + open.join("")); } catch {}
  }
  return undefined;
}

/** Describes the target of a request, as strings and `[page, name]` links. */
function describeTarget({ uuid, queue, target, ...changes }, changed) {
  if (target?.act?.about) {
    const fragments = splitByNames(target.act.about, [target.filter?.queue]).map((piece, at) => (at % 2 ? ["queue", piece] : piece));
    return [`${count(changed)} task${changed === 1 ? "" : "s"} (`, ...fragments, ")", describeFields(changes) && `: ${describeFields(changes)}`];
  }
  const { filter: { queue: name = queue, uuids = [uuid], ...which } = {}, include_in_flight: isAll } = target ?? {};
  const [also, more] = [describeFields({ ...which, ...(isAll && { "including in flight": true }) }), describeFields(changes)];
  const many = target ? `${changed ? count(changed) : ""} task${changed === 1 ? "" : "s"}${name ? " in " : ""}` : name ? "the queue " : "an unspecified target";
  return [...(uuids.length === 1 && uuids[0] ? ["the task ", ["task", uuids[0]]] : [many, name && ["queue", name], also && ` (${also})`]), more && `: ${more}`];
}

/** Describes a change to a limit, or a pause of the limit or one of its keys. */
function describeLimitChange(call, { limit: { name, ...more } = {}, remove, key, pause_for: pause, reason, ...request }) {
  const which = ["the limit ", ["limits", name ?? request.name]];
  if (call === "SetLimit") return remove ? ["delete", ...which] : ["set", ...which, describeFields(more) && `: ${describeFields(more)}`];
  return [pause ? "pause" : "resume", ...(key ? [`the key ${key} of `] : []), ...which, ...describePause(pause, reason)];
}

const describePause = (seconds, reason) => [seconds < 0 ? " indefinitely" : seconds ? ` for ${formatSeconds(Number(seconds))}` : "", reason && `: ${reason}`];

/** The action that a call stands for. Some calls serve several. */
export function operationName(call, { target, due_time: due, new_queue: queue } = {}) {
  if (call === "UpdateTasks" && (queue || due !== undefined)) return queue ? "move" : "reschedule";
  return call === "RequeueTasks" && target?.filter?.statuses?.join() === "scheduled" ? "run" : words(call).split(" ")[0];
}

const pastTense = verb => ({ run: "ran", rerun: "reran", submit: "submitted", set: "set", undo: "undid" })[verb] ?? verb.replace(/e?$/, "ed");

function describePartialPause({ queue, order_by: order, weights, ...fields }, field) {
  const { [field]: { function: name, state: stage, paused, pause_for: seconds, reason }, ...more } = fields;
  const part = name ? ["the function ", ["functions", name, { queue }]] : [`the stage ${stage}`];
  const others = describeFields({ ...more, ...(order?.length && { order_by: order }), ...(Object.keys(weights ?? {}).length && { weights }) });
  return [paused ? "pause" : "resume", ...part, " in the queue ", ["queue", queue], ...describePause(seconds, reason), others && `; ${others}`];
}

function describeStageChange({ queue, order_by: order, weights, stage: { stage, ...changes }, ...more }) {
  const others = describeFields({ ...more, ...(order?.length && { order_by: order }), ...(Object.keys(weights ?? {}).length && { weights }) });
  return ["set", `the stage ${stage} in the queue `, ["queue", queue], describeFields(changes) && `: ${describeFields(changes)}`, others && `; ${others}`];
}

/** The verb of an operation, followed by the rest of its description. */
function describeOperation(name, subject, changed) {
  const [verb, thing] = words(name).split(" ");
  const request = parseRequest(subject);
  if (name === "Mark") return ["add", `an annotation: ${subject}`];
  if (name.endsWith("Backup")) return subject ? ["report", `a backup: ${subject}`] : ["download", "a backup"];
  if (name === "Change" && subject) return ["change", `the cluster: ${words(subject).replace(/replace\(|member|some|[(){}" ]+/g, " ").trim()}`];
  if (thing === "schedule" && subject) return [verb === "put" ? "save" : verb, `the schedule ${verb === "put" ? subject.replace(/: ([^:]*)$/, " ($1)") : subject}`];
  if (name === "CancelRun" && subject) {
    const run = subject.replace(/, undone$/, "");
    return run === subject ? [verb, "the run ", ["run", run]] : ["undo", "the cancellation of the run ", ["run", run]];
  }
  if (name === "RerunTask" && subject) return [verb, "the task ", ["task", subject.split(",")[0]], subject.replace(/^[^,]*/, "")];
  if (!request) return ["call", `“${words(name)}” ${subject}`.trim()];
  if (name === "DeleteTaskLogs") return [verb, "the logs of ", ...(request.uuid ? ["the task ", ["task", request.uuid]] : ["the queue ", ["queue", request.queue]])];
  if (thing === "limit") return describeLimitChange(name, request);
  if (name === "SetQueue" && request.stage) return describeStageChange(request);
  const partial = ["pause_function", "pause_state"].find(field => request[field]);
  if (partial) return describePartialPause(request, partial);
  const { queue, paused, pause_for: pause, pause_reason: reason, ...more } = request;
  if (name !== "SetQueue") return [operationName(name, request), ...describeTarget(request, changed)];
  // The audit log records these fields even if they are unchanged.
  for (const field of ["order_by", "weights"]) if (!Object.keys(more[field] ?? {}).length) delete more[field];
  if (describeFields(more)) return [verb, ...describeTarget({ queue, ...(paused !== undefined && { paused }), ...more }, changed)];
  // The audit log omits fields that are set to zero or false.
  return [paused ? "pause" : paused === false ? "resume" : "change", ...describeTarget({ queue }), ...describePause(pause, reason), paused === undefined ? " (resumed it or removed a limit)" : ""];
}

export const callerName = ({ caller, address }) => caller || address;

/** The current status of requeued tasks, if the server reports it. It does not distinguish completed tasks from canceled ones. */
function requeuedStatus({ changed, left, dead }) {
  if (left === undefined || !number(changed)) return "";
  const all = [[number(changed) - number(left) - number(dead), "finished or canceled"], [number(left), "waiting"], [number(dead), "dead again"]];
  return `: ${all.filter(([tasks]) => tasks > 0).map(([tasks, what]) => `${count(tasks)} ${what}`).join(", ")}`;
}

/** Summarizes a bulk operation, as in `2,049 requeued: 2,000 finished or canceled, 49 waiting`. */
export const describeOutcome = (verb, record) => `${count(record.changed)} ${verb === "run" ? "set to run now" : pastTense(verb)}${requeuedStatus(record)}`;

/** The newest records. Permissions are checked first, because a rejected call would itself be recorded. */
async function newestRecords(limit) {
  const { grants = [] } = await call("WhoAmI");
  const mayRead = grants.some(({ roles = [], queues = [] }) => queues.includes("*") && roles.some(role => role === "operate" || role === "admin"));
  return mayRead ? (await call("Audit", { limit })).records ?? [] : [];
}

export const findRecord = async id => (await newestRecords(100)).find(record => record.act === id);

/** Reports who ran the same operation within the last hour, and its outcome. */
export async function duplicateWarning(name, about) {
  const verb = record => operationName(record.call, parseRequest(record.subject));
  const isSame = record => record.call === name && number(record.changed) && Date.now() - ms(record.time) < DUPLICATE_WINDOW_MS && parseRequest(record.subject)?.target?.act?.about === about && !["move", "reschedule"].includes(verb(record));
  const record = (await newestRecords(1000).catch(() => [])).find(isSame);
  return record && `${callerName(record)} ran the same operation at ${shortTime(record.time)}. ${describeOutcome(verb(record), record)}.`;
}

/** A record as the fragments of a sentence. */
function describeRecord({ caller, address, call: name, subject = "", changed = 0, outcome, times, ...record }) {
  const often = times > 1 ? ` ${count(times)} times` : "";
  // There was no caller, or there were too many to record individually.
  if (!address && !subject) return [caller ? `a schedule of ${caller} was due` : "other clients attempted calls", often];
  if (isVisit({ call: name, ...record })) return [`${address} opened the dashboard without signing in`];
  const [verb, ...rest] = describeOperation(name, subject, Number(changed));
  const hadNoEffect = outcome === "OK" && !changed && !name.endsWith("Backup");
  const isPartlyDone = ["ABORTED", "UNKNOWN"].includes(outcome) && number(changed) > 0;
  const did = hadNoEffect || (outcome !== "OK" && !isPartlyDone) ? `tried to ${verb}` : pastTense(verb);
  return [`${caller || address} ${did} `, ...rest, often, requeuedStatus({ ...record, changed }), hadNoEffect ? ", but nothing changed" : ""];
}

/** Only the dashboard calls `WhoAmI`, along with a few other calls. Without a token, that is a harmless visit and not an error. */
const isVisit = ({ call: name, message }) => name === "WhoAmI" && message?.startsWith("this needs a token");
const isSameVisit = (one, other) => one.address === other.address && one.message === other.message && Math.abs(ms(one.time) - ms(other.time)) < VISIT_MS;
/** Keeps one record for each visit. */
const withoutRepeats = records => records.filter(record => isVisit(record) || !records.some(other => isVisit(other) && isSameVisit(record, other)));

/** Reads older and older records until enough of them match. */
async function search(find, before) {
  const wanted = find.toLowerCase().split(" ");
  let [found, read, more] = [[], 0, true];
  while (more && read < 5000 && found.length < 20) {
    const answer = await call("Audit", { before, limit: find ? 1000 : 100 });
    const records = answer.records ?? [];
    for (const record of withoutRepeats(records)) {
      const fragments = describeRecord(record);
      const text = [fragments.map(piece => (Array.isArray(piece) ? piece.slice(0, 2) : piece)), record.message, record.address, record.subject].flat(2).join(" ").toLowerCase();
      if (wanted.every(word => text.includes(word))) found.push({ ...record, pieces: fragments, isCalm: isVisit(record) });
    }
    before = records.at(-1)?.time ?? before;
    read += records.length;
    more = answer.more;
  }
  return { found, read, before, more };
}

function Records({ find, before }) {
  const { data, error } = usePolled(() => search(find, before), [], find ? 30000 : 5000);
  return html`<${ErrorBanner} error=${error} />${!data ? !error && "Loading…" : html`<${Table} label="Audit log" titles=${["Time", "Event", "Client address"]}>${data.found.map(({ call: name, time, address, pieces, outcome, message, subject, previous, isCalm }) => html`<tr key=${time}><td>${timestamp(time)}</td>
    <td class="text">${pieces.map(piece => (Array.isArray(piece) ? html`<a href=${link(...piece)}>${piece[1]}</a>` : piece))}${outcome !== "OK" && !isCalm && html`; <span class="hot">error: ${message}</span>`}
      ${previous && html`<p class="soft">${name === "PutSchedule" && previous === "{}" ? "Nothing changed" : `Previously: ${describeFields(parseRequest(previous) ?? {}) || "no settings"}`}</p>`}
      ${/\[.*,/.test(subject) && html`<details><summary>Details</summary><pre>${subject.replace(/["{}[\]]+/g, " ").replaceAll(",", "\n")}</pre></details>`}</td><td>${address}</td></tr>`)}</${Table}>
    <p class="soft">${!data.found.length && "No matching records. "}Searched ${count(data.read)} records, back to ${timestamp(data.before)}. ${data.more && html`<a href=${link("audit", "", { find, before: data.before })}>Older records</a>`}</p>`}`;
}

export function Audit({ query: { find = "", before = "0" } }) {
  const show = event => { event.preventDefault(); location.hash = link("audit", "", { find: event.target.find.value.trim() }); };
  return html`<h2>Audit log</h2><form class="row" onSubmit=${show} key=${find}><label>User, action or queue<input name="find" defaultValue=${find} /></label><button class="primary">Search</button></form>
    <${Records} key=${[find, before]} find=${find} before=${before} />`;
}

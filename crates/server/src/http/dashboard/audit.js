// Who did what, as sentences.
import { html } from "./preact-htm.js";
import { call, usePolled } from "./api.js";
import { count, moment, ms, number } from "./format.js";
import { length, minute } from "./held.js";
import { Table, Trouble, link, pieces } from "./parts.js";

/** So long, an act of somebody else is news for whoever is about to do the same. */
const NEWS_MS = 3600000;
/** Refusals are recorded every five seconds. */
const VISIT_MS = 6000;

/** `CancelTasks` and `last_error` in words. */
const words = name => name.replace(/_|\B(?=[A-Z])/g, " ").toLowerCase();
/** Fields in words; users name those of metadata. */
const told = (fields, named = words) => Object.entries(fields).map(([name, value]) =>
  `${named(name)} ${value === true ? "" : value === null ? "none" : Array.isArray(value) ? value.join(" and ") : typeof value === "object" ? told(value, name === "metadata" ? String : words) : /_(from|before|time)$/.test(name) ? moment(value) : value}`.trim()).join(", ");

/** A request. The trail cuts long ones off: what is open there ends here, without the last value. */
function read(subject) {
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

/** What a request is about: texts, and names that lead to pages. */
function about({ uuid, queue, target, ...changes }, changed) {
  if (target?.act?.about) {
    const said = pieces(target.act.about, [target.filter?.queue]).map((piece, at) => (at % 2 ? ["queue", piece] : piece));
    return [`${count(changed)} task${changed === 1 ? "" : "s"} (`, ...said, ")", told(changes) && `: ${told(changes)}`];
  }
  const { filter: { queue: name = queue, uuids = [uuid], ...which } = {}, include_in_flight: isAll } = target ?? {};
  const [also, more] = [told({ ...which, ...(isAll && { "also in flight": true }) }), told(changes)];
  const many = target ? `${changed ? count(changed) : ""} task${changed === 1 ? "" : "s"}${name ? " in " : ""}` : name ? "the queue " : "something";
  return [...(uuids.length === 1 && uuids[0] ? ["the task ", ["task", uuids[0]]] : [many, name && ["queue", name], also && ` (${also})`]), more && `: ${more}`];
}

/** A change of a limit, or a pause of it or of a key. */
function limited(call, { limit: { name, ...more } = {}, remove, key, pause_for: pause, reason, ...request }) {
  const which = ["the limit ", ["limits", name ?? request.name]];
  if (call === "SetLimit") return remove ? ["remove", ...which] : ["set", ...which, told(more) && `: ${told(more)}`];
  return [pause ? "pause" : "resume", ...(key ? [`${key} of `] : []), ...which, ...forHow(pause, reason)];
}

const forHow = (seconds, reason) => [seconds ? ` for ${length(Number(seconds))}` : "", reason && `: ${reason}`];

/** The verb of an act, and what follows it. */
function act(name, subject, changed) {
  const [verb, thing] = words(name).split(" ");
  const request = read(subject);
  if (name === "Mark") return ["note", `a change: ${subject}`];
  if (name.endsWith("Backup")) return subject ? ["report", `a backup: ${subject}`] : ["download", "a backup"];
  if (name === "Change" && subject) return ["change", `the cluster: ${words(subject).replace(/replace\(|member|some|[(){}" ]+/g, " ").trim()}`];
  if (thing === "schedule" && subject) return [verb, `the schedule ${verb === "put" ? subject.replace(/: ([^:]*)$/, " ($1)") : subject}`];
  if (name === "CancelRun" && subject) {
    const run = subject.replace(/, undone$/, "");
    return run === subject ? [verb, "the run ", ["run", run]] : ["undo", "the end of the run ", ["run", run]];
  }
  if (!request) return ["call", `“${words(name)}” ${subject}`.trim()];
  if (thing === "limit") return limited(name, request);
  const { queue, paused, pause_for: pause, pause_reason: reason, ...more } = request;
  if (name !== "SetQueue") return [verb, ...about(request, changed)];
  // The trail has these even if they don't change.
  for (const field of ["order_by", "weights"]) if (!Object.keys(more[field] ?? {}).length) delete more[field];
  if (told(more)) return [verb, ...about({ queue, ...(paused !== undefined && { paused }), ...more }, changed)];
  // The trail leaves out what is set to nothing.
  return [paused ? "pause" : paused === false ? "resume" : "change", ...about({ queue }), ...forHow(pause, reason), paused === undefined ? " (resumed it, or removed a limit)" : ""];
}

export const who = ({ caller, address }) => caller || address;

/** What became of tasks that were requeued, if the server knows. */
function fates({ changed, left, dead }) {
  if (left === undefined || !number(changed)) return "";
  const all = [[number(changed) - number(left) - number(dead), "done"], [number(left), "wait"], [number(dead), "dead again"]];
  return `: ${all.filter(([tasks]) => tasks > 0).map(([tasks, what]) => `${count(tasks)} ${what}`).join(", ")}`;
}

/** An act in figures, as in `2,049 requeued: 2,000 done, 49 wait`. */
export const outcome = record => `${count(record.changed)} ${{ CancelTasks: "canceled", RequeueTasks: "requeued" }[record.call] ?? "changed"}${fates(record)}`;

/** The newest records. Who may not read them isn't told off for trying: that would be a record, too. */
async function newest(limit) {
  const { grants = [] } = await call("WhoAmI");
  const mayRead = grants.some(({ roles = [], queues = [] }) => queues.includes("*") && roles.some(role => role === "operate" || role === "admin"));
  return mayRead ? (await call("Audit", { limit })).records ?? [] : [];
}

export const recordOf = async id => (await newest(100)).find(record => record.act === id);

/** Says who did the same within the last hour, and what came of it. */
export async function sameBefore(name, about) {
  const isSame = record => record.call === name && number(record.changed) && Date.now() - ms(record.time) < NEWS_MS && read(record.subject)?.target?.act?.about === about;
  const record = (await newest(1000).catch(() => [])).find(isSame);
  return record && `${who(record)} did the same at ${minute(record.time)}. ${outcome(record)}.`;
}

/** A record as a sentence in pieces. */
function sentence({ caller, address, call: name, subject = "", changed = 0, outcome, times, ...record }) {
  const often = times > 1 ? ` ${count(times)} times` : "";
  // Nobody called, or too many to tell one by one.
  if (!address && !subject) return [caller ? `a schedule of ${caller} was due` : "others tried to call", often];
  if (isVisit({ call: name, ...record })) return [`${address} opened the dashboard without signing in`];
  const [verb, ...rest] = act(name, subject, Number(changed));
  const isVain = outcome === "OK" && !changed && !name.endsWith("Backup");
  const isPartlyDone = ["ABORTED", "UNKNOWN"].includes(outcome) && number(changed) > 0;
  const did = isVain || (outcome !== "OK" && !isPartlyDone) ? `tried to ${verb}` : { put: "put", run: "ran", set: "set", undo: "undid" }[verb] ?? verb.replace(/e?$/, "ed");
  return [`${caller || address} ${did} `, ...rest, often, fates({ ...record, changed }), isVain ? ", but that changed nothing" : ""];
}

/** Only the dashboard asks who somebody is, with a few other calls at once. That is no trouble. */
const isVisit = ({ call: name, message }) => name === "WhoAmI" && message?.startsWith("this needs a token");
const isSameVisit = (one, other) => one.address === other.address && one.message === other.message && Math.abs(ms(one.time) - ms(other.time)) < VISIT_MS;
/** A record for each visit. */
const withoutRepeats = records => records.filter(record => isVisit(record) || !records.some(other => isVisit(other) && isSameVisit(record, other)));

/** Goes back until it has found some. */
async function search(find, before) {
  const wanted = find.toLowerCase().split(" ");
  let [found, read, more] = [[], 0, true];
  while (more && read < 5000 && found.length < 20) {
    const answer = await call("Audit", { before, limit: find ? 1000 : 100 });
    const records = answer.records ?? [];
    for (const record of withoutRepeats(records)) {
      const said = sentence(record);
      const text = [said, record.message, record.address, record.subject].flat(2).join(" ").toLowerCase();
      if (wanted.every(word => text.includes(word))) found.push({ ...record, pieces: said, isCalm: isVisit(record) });
    }
    before = records.at(-1)?.time ?? before;
    read += records.length;
    more = answer.more;
  }
  return { found, read, before, more };
}

function Records({ find, before }) {
  const { data, error } = usePolled(() => search(find, before), [], find ? 30000 : 5000);
  return html`<${Trouble} error=${error} />${!data ? "Looking …" : html`<${Table} label="Audit trail" titles=${["time", "what happened", "from"]}>${data.found.map(({ time, address, pieces, outcome, message, subject, isCalm }) => html`<tr key=${time}><td>${moment(time)}</td>
    <td class="text">${pieces.map(piece => (Array.isArray(piece) ? html`<a href=${link(...piece)}>${piece[1]}</a>` : piece))}${outcome !== "OK" && !isCalm && html`, <span class="hot">but ${message}</span>`}
      ${/\[.*,/.test(subject) && html`<details><summary>more</summary><pre>${subject.replace(/["{}[\]]+/g, " ").replaceAll(",", "\n")}</pre></details>`}</td><td>${address}</td></tr>`)}</${Table}>
    <p class="soft">${!data.found.length && "Nothing fits. "}Looked at ${count(data.read)} records, back to ${moment(data.before)}. ${data.more && html`<a href=${link("audit", "", { find, before: data.before })}>Earlier ones</a>`}</p>`}`;
}

export function Audit({ query: { find = "", before = "0" } }) {
  const show = event => { event.preventDefault(); location.hash = link("audit", "", { find: event.target.find.value.trim() }); };
  return html`<h2>Who did what</h2><form class="row" onSubmit=${show} key=${find}><label>Who, what or which queue<input name="find" defaultValue=${find} /></label><button>Find</button></form>
    <${Records} key=${[find, before]} find=${find} before=${before} />`;
}

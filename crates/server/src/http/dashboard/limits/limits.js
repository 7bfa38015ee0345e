// Rate limits, concurrency limits and quotas: their usage and waiting tasks, by key.
import { useRef, useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, QueueLinks, Table, TaskLink, link, onEnter } from "../core/components.js";
import { count, countOrDash, counted, formatSeconds, number } from "../core/format.js";
import { html } from "../core/html.js";
import { usePages } from "../core/navigation.js";
import { SimilarNames } from "../core/suggest.js";
import { Pause, confirmResume, describeLimit, describeQueueLimits, nextRefill, pausedUntil, usage } from "./throttling.js";

/** The number of keys fetched for each limit in the list, and on the page of one limit. */
const [LIST_KEYS, PAGE_KEYS] = [3, 50];
/** The maximum number of keys that are shown or fetched. */
const MAX_KEYS = 1000;
/** The periods offered for a new limit, in seconds. */
const PERIODS = [1, 60, 3600, 86400];

/** A key's utilization, from 0 to 1. */
const utilization = use => (number(use.amount) ? usage(use) / number(use.amount) : 0);
const isBlocked = use => Boolean(use.firstUuid || use.firstNeeds || number(use.pausedUntil));
/** Keys with blocked tasks come first, then those with the highest utilization. */
const byUrgency = (a, b) => (number(b.waiting) > 0 && isBlocked(b)) - (number(a.waiting) > 0 && isBlocked(a)) || utilization(b) - utilization(a);

/** A key without the control character that marks a missing value. */
const shownKey = use => (use.key ?? "").replaceAll("\u001e(no key)", "(no key)");

const Usage = ({ use }) => (number(use.amount) ? html`<progress max="1" value=${utilization(use)} aria-label=${`${shownKey(use) || use.limit}: usage`}></progress> ${count(usage(use))} of ${count(use.amount)}` : count(usage(use)));

const inQueues = ({ queues = [] }) => (queues.length ? html`<${QueueLinks} queues=${queues} />` : "all queues");

/** Groups the response's usage rows by limit. Rows for a queue are a breakdown of the total. */
function withUses({ limits = [], uses = [], preparing = [], uncounted = [] }) {
  const of = new Map(limits.map(limit => [limit.name, { limit, uses: [], queues: [], uncounted: uncounted.find(one => one.limit === limit.name), isPreparing: preparing.includes(limit.name) }]));
  for (const use of uses) of.get(use.limit)?.[use.queue ? "queues" : "uses"].push(use);
  return [...of.values()].map(one => ({ ...one, uses: one.uses.sort(byUrgency) }));
}

/** Returns the pause that applies to all keys, if there is one. */
const pauseOfAll = ({ uses }) => uses.find(use => !use.key && number(use.pausedUntil));

/** Warns about claims that a limit did not restrict, and about tasks that it can never admit. */
function Warnings({ one: { limit, uses, uncounted: { missingKey, missingCost, lastUuid } = {} } }) {
  const skipped = (claims, why) => number(claims) > 0 && html`<p class="warning">Not counted: ${counted(claims, "claim")} without ${why}.${lastUuid && html` <a href=${link("task", lastUuid)}>Latest task</a>`}</p>`;
  return html`${skipped(missingKey, `the metadata key ${limit.by?.join(" or ")}`)}${skipped(missingCost, `a declared cost in ${limit.unit}`)}
    ${uses.filter(use => use.oversizedNeeds).slice(0, LIST_KEYS).map(use => html`<p class="warning">${use.oversizedUuid ? html`Task <${TaskLink} uuid=${use.oversizedUuid} />` : "A task"} can never be claimed: it costs ${count(use.oversizedNeeds)}, and the limit${use.key && ` for ${shownKey(use)}`} is ${count(use.amount)}.</p>`)}`;
}

const describeAmounts = amounts => Object.entries(amounts).slice(0, MAX_KEYS).map(([key, amount]) => `${key}: ${number(amount) ? count(amount) : "unlimited"}`).join(", ");

/** The number of tasks waiting for a limit or one of its keys. Rows for a queue are skipped, because the total includes them. */
async function waiting(name, key = "") {
  const { uses = [] } = await call("GetLimits", { name, maxKeys: MAX_KEYS, find: key });
  return uses.filter(use => !use.queue && (!key || use.key === key)).reduce((all, use) => all + number(use.waiting), 0);
}

function Row({ one, may, again }) {
  const { limit, isPreparing } = one;
  const pause = pauseOfAll(one);
  const use = one.uses.find(use => use.key || !limit.by?.length);
  return html`<tr><td><a href=${link("limits", limit.name)}>${limit.name}</a>${pause && html`<span class="chip hot">paused</span>`}${isPreparing && html`<span class="chip">preparing</span>`}</td>
    <td class="text">${describeLimit(limit)}<${Warnings} one=${one} /></td><td>${use?.key && html`<a class="soft" href=${link("limits", limit.name, { key: use.key })}>${shownKey(use)}</a>`}</td><td>${use && html`<${Usage} use=${use} />`}</td>
    <td class=${`n ${use && isBlocked(use) && number(use.waiting) ? "hot" : ""}`}>${countOrDash(use?.waiting)}</td><td class="text">${(use ?? pause) && nextRefill(use ?? pause)}${pause?.pauseReason && `: ${pause.pauseReason}`}</td>
    <td>${pause && html`<${ActionButton} run=${() => call("PauseLimit", { name: limit.name })} ask=${confirmResume(limit.name, () => waiting(limit.name))} dismiss="Keep paused" done=${again} disabled=${!may("operate")}>Resume</${ActionButton}>`}</td></tr>`;
}

/** A table of limits, those with blocked tasks first, each with its top key. */
export function LimitTable({ found, of, may, again, queue }) {
  const all = withUses(found ?? {}).filter(({ limit }) => !queue || !limit.queues?.length || limit.queues.includes(queue));
  const order = (a, b) => (a.uses[0] && b.uses[0] ? byUrgency(a.uses[0], b.uses[0]) : Boolean(b.uses[0]) - Boolean(a.uses[0])) || a.limit.name.localeCompare(b.limit.name);
  return html`<${Table} label="Limits by key" of=${of} titles=${["Name", "Limit", "Top key", "Usage", "#Waiting", "Next refill", ""]}>${all.sort(order).map(one => html`<${Row} key=${one.limit.name} one=${one} may=${may} again=${again} />`)}</${Table}>`;
}

/** A field that changes the amount for all keys or for one. */
function Amount({ limit, label, hint, field, unlimited, done, disabled }) {
  const [typed, setTyped] = useState({ text: "" });
  const type = ({ target }) => setTyped({ text: target.value, isNumber: target.value !== "" && target.validity.valid });
  return html`<label>${label}<input type="number" min="-1" placeholder=${hint} value=${typed.text} onInput=${type} onKeyDown=${onEnter} disabled=${disabled} /></label>
    <${ActionButton} kind="primary" run=${() => call("SetLimit", { limit: { name: limit.name, ...field(typed.text) } })} done=${() => { setTyped({ text: "" }); done(); }} disabled=${disabled || !typed.isNumber}>Save</${ActionButton}>
    ${unlimited && html`<${ActionButton} run=${() => call("SetLimit", { limit: { name: limit.name, ...unlimited() } })} done=${done} disabled=${disabled}>Make unlimited</${ActionButton}>`}`;
}

/** The link to a key's tasks. It filters by the key's last component, which is the most specific. */
function tasksOf({ by = [], queues = [], stage }, key, status) {
  const value = key.split("/").at(-1).replaceAll("%2F", "/").replaceAll("%25", "%");
  return link("tasks", "", { stands: status, stage, ...(queues.length === 1 && { queue: queues[0] }), ...(by.at(-1) === "run" ? { run: value } : { key: by.at(-1), value }) });
}

function Key({ limit, use, isAllPaused, may, again }) {
  const isPaused = !isAllPaused && number(use.pausedUntil) > 0;
  const pause = () => call("PauseLimit", { name: limit.name, key: use.key, pauseFor: 3600 });
  const resume = () => call("PauseLimit", { name: limit.name, key: use.key });
  return html`<tr><td><a href=${tasksOf(limit, use.key)}>${shownKey(use)}</a>${isPaused && html`<span class="chip hot">paused</span>`}</td><td><${Usage} use=${use} /></td>
    <td class="n">${number(use.reserved) ? html`<a class="soft" href=${tasksOf(limit, use.key, "running")}>${count(use.reserved)}</a>` : "–"}</td><td class="n">${countOrDash(use.spent)}</td><td class=${`n ${isBlocked(use) && number(use.waiting) ? "hot" : ""}`}>${countOrDash(use.waiting)}</td>
    <td class="text">${nextRefill(use)}${isPaused && use.pauseReason && `: ${use.pauseReason}`}</td><td>${(use.firstUuid || use.firstNeeds) && html`<a class="soft" href=${use.firstUuid && link("task", use.firstUuid)}>needs ${count(use.firstNeeds)}</a>`}</td>
    <td>${isPaused ? html`<${ActionButton} run=${resume} ask=${confirmResume(`${limit.name} for ${shownKey(use)}`, () => waiting(limit.name, use.key))} dismiss="Keep paused" done=${again} disabled=${!may("operate")}>Resume</${ActionButton}>` : html`<${ActionButton} run=${pause} ask=${async () => `Pause the limit ${limit.name} for ${shownKey(use)}? Workers cannot claim its tasks for 1 hour.`} confirm="Pause for 1 hour" done=${again} disabled=${!may("operate")}>Pause</${ActionButton}>`}</td></tr>`;
}

/** A limit's usage by key. */
function Keys({ one, of, wanted, may, again }) {
  const { limit, uses } = one;
  const isAllPaused = Boolean(pauseOfAll(one));
  const keys = uses.filter(use => use.key);
  return html`<${Table} label="Keys" of=${of} titles=${[limit.by.join(" / "), "Usage", "#Running", "#Used in period", "#Waiting", "Next refill", "First task", ""]}>${keys.map(use => html`<${Key} key=${use.key} ...${{ limit, use, isAllPaused, may, again }} />`)}</${Table}>
    <p class="soft">${keys.length ? (keys.length >= PAGE_KEYS && "Only the keys with the highest usage are shown. Search by name to find others.") : wanted ? `No key containing “${wanted}” has usage or waiting tasks.` : "No key has usage or waiting tasks."}</p>`;
}

function LimitPage({ name, query, may }) {
  const wanted = query.key ?? "";
  const found = usePolled(() => call("GetLimits", { name, maxKeys: PAGE_KEYS, find: wanted }), [name, wanted]);
  const [one] = withUses(found.data ?? {});
  const key = useRef();
  if (!one) return html`<h2>${name}</h2><${ErrorBanner} error=${found.error} />${found.data && html`<p>This limit does not exist, or you do not have permission to read its queues. <${SimilarNames} page="limits" name=${name} /></p>`}`;
  const { limit, uses: [sum], queues } = one;
  const [pause, isReadOnly] = [pauseOfAll(one), !may("operate")];
  const find = event => { event.preventDefault(); location.hash = link("limits", name, { key: event.target.key.value.trim() }); };
  return html`<h2>${name}${pause && html`<span class="chip hot">paused</span>`}</h2><${ErrorBanner} error=${found.error} />
    ${pause && html`<p class="bar">Paused${pausedUntil(pause)}. <a class="optional" href=${link("audit", "", { find: `pause limit ${name}` })}>View in audit log</a></p>`}
    <p>Limit: ${describeLimit(limit)}. Applies to ${inQueues(limit)}.${one.isPreparing && " The limit is not enforced yet: existing tasks are still being indexed."}</p><${Warnings} one=${one} />
    <div class="row"><${Pause} isPaused=${Boolean(pause)} set=${(pauseFor, reason) => call("PauseLimit", { name, pauseFor, reason })} ask=${confirmResume(name, () => waiting(name))} done=${found.again} disabled=${isReadOnly} /></div>
    <div class="row"><${Amount} limit=${limit} label="Amount (-1 for unlimited)" hint=${limit.amount} field=${amount => ({ amount })} done=${found.again} disabled=${isReadOnly} />
      <${ActionButton} kind="danger" run=${() => call("SetLimit", { limit: { name }, remove: true })} ask=${async () => `Delete the limit ${name}? Its tasks are unblocked immediately, and its recorded usage is discarded.`} confirm="Delete limit" dismiss="Keep it" done=${() => { location.hash = link("limits"); }} disabled=${isReadOnly}>Delete</${ActionButton}></div>
    ${limit.by?.length ? html`<h3>Usage by key</h3>
      <form class="row" onSubmit=${find} key=${wanted}><label>Key<input name="key" type="search" autocapitalize="none" defaultValue=${wanted} placeholder="Contains…" /></label><button>Search</button></form>
      <${Keys} one=${one} of=${found.of} wanted=${wanted} may=${may} again=${found.again} />
      ${limit.tiers && html`<h3>Tiers</h3><p>${describeAmounts(limit.tiers)}</p>`}
      <h3>Per-key overrides</h3>${limit.amounts && html`<p>${describeAmounts(limit.amounts)}</p>`}
      <div class="row"><label>Key<input ref=${key} autocapitalize="none" defaultValue=${wanted} disabled=${isReadOnly} /></label><${Amount} limit=${limit} label="Override amount (-1 to remove)" field=${amount => ({ amounts: { [key.current.value.trim()]: amount } })} unlimited=${() => ({ unlimitedKeys: [key.current.value.trim()] })} done=${found.again} disabled=${isReadOnly} /></div>` : html`
      ${sum && html`<p><${Usage} use=${sum} /> used, ${count(sum.waiting)} waiting.${!pause && nextRefill(sum) && ` Next refill ${number(sum.nextBack) ? "at " : ""}${nextRefill(sum)}.`}</p>`}
      <${Table} label="Queues" of=${found.of} titles=${["Queue", "#Running", "#Waiting"]}>${queues.map(use => html`<tr key=${use.queue}><td><a href=${link("queue", use.queue)}>${use.queue}</a></td><td class="n">${countOrDash(use.reserved)}</td><td class="n">${countOrDash(use.waiting)}</td></tr>`)}</${Table}>`}`;
}

export function Limits({ name, query, may }) {
  return name ? html`<${LimitPage} name=${name} query=${query} may=${may} />` : html`<${LimitList} may=${may} />`;
}

/** Splits a comma-separated list. */
const names = text => text.split(",").map(name => name.trim()).filter(Boolean);

/** A limit without a unit counts tasks. With the unit "tasks", it would count only the costs that submissions declare. */
const declaredUnit = unit => (/^tasks?$/i.test(unit) ? "" : unit);

function NewLimit({ may, again }) {
  const form = useRef();
  const set = async () => {
    const { name, queues, stage, by, unit, amount, per } = Object.fromEntries(new FormData(form.current));
    if ((await call("GetLimits", { name: name.trim() })).limits?.length && name.trim()) throw new Error(`the limit ${name.trim()} already exists`);
    const scope = { queues: names(queues), stage: stage.trim() || undefined, by: names(by) };
    await call("SetLimit", { limit: { name: name.trim(), ...scope, unit: declaredUnit(unit.trim()), amount: amount || undefined, per } });
    form.current.reset();
  };
  const field = (name, label, hint, type = "text") => html`<label>${label}<input name=${name} type=${type} min="1" autocapitalize="none" placeholder=${hint} /></label>`;
  return html`<form class="row card" ref=${form} onSubmit=${event => event.preventDefault()}
    onKeyDown=${event => event.key === "Enter" && event.target.name && form.current.querySelector("button").click()}>
    ${field("name", "New limit name", "customers")}${field("queues", "Queues", "All")}${field("stage", "Stage", "All")}
    ${field("by", "Per metadata key", "customer")}${field("amount", "Amount", "30", "number")}
    <label>Period<select name="per"><option value="0">None (concurrency limit)</option>${PERIODS.map(seconds => html`<option value=${seconds}>${formatSeconds(seconds)}</option>`)}</select></label>${field("unit", "Unit", "None")}
    <${ActionButton} kind="primary" disabled=${!may("operate")} run=${set} done=${again}>Create</${ActionButton}></form>`;
}

function LimitList({ may }) {
  const found = usePolled(() => call("GetLimits", { maxKeys: LIST_KEYS }), []);
  const [afterQueue, pages] = usePages();
  const settings = usePolled(() => call("ListQueueSettings", { afterQueue }), [afterQueue], 10000);
  const queues = (settings.data?.queues ?? []).map(one => [one.queue, describeQueueLimits(one).join(", ")]).filter(([, limits]) => limits);
  return html`<h2>Rate and concurrency limits</h2><${ErrorBanner} error=${found.error} /><${LimitTable} found=${found.data} of=${found.of} may=${may} again=${found.again} />
    ${found.data && !found.data.limits?.length && !queues.length && html`<p class="soft">No limits yet.</p>`}
    <${ErrorBanner} error=${settings.error} />${queues.length > 0 && html`<h3>Limits in queue settings</h3><${Table} label="Queue settings" of=${settings.of} titles=${["Queue", "Limits"]}>${queues.map(([queue, limits]) => html`<tr key=${queue}>
      <td><a href=${link("queue", queue)}>${queue}</a></td><td class="text">${limits}</td></tr>`)}</${Table}>`}${pages(settings.data?.more && settings.data.queues.at(-1).queue)}
    <${NewLimit} may=${may} again=${found.again} />`;
}

// Limits: how full they are, who fills them, and who waits.
import { html, useRef, useState } from "./preact-htm.js";
import { call, usePolled } from "./api.js";
import { count, number, some } from "./format.js";
import { Pause, goesOn, holds, length, letGo, pausedUntil, taken } from "./held.js";
import { Act, Table, Trouble, link, onEnter } from "./parts.js";
import { Similar } from "./suggest.js";

/** How many keys the list looks at for each limit, and the page of one limit shows. */
const [FEW, MANY] = [3, 50];
/** So many are shown or read at most. */
const MOST = 1000;
/** What a new limit can be for, in seconds. */
const PERIODS = [1, 60, 3600, 86400];

/** How full a key is, from 0 to 1. */
const part = use => (number(use.amount) ? taken(use) / number(use.amount) : 0);
const isHeld = use => Boolean(use.firstUuid || number(use.pausedUntil));
/** Those that somebody waits for come first, then the fullest. */
const byNeed = (a, b) => (number(b.waiting) > 0 && isHeld(b)) - (number(a.waiting) > 0 && isHeld(a)) || part(b) - part(a);

const Fullness = ({ use }) => (number(use.amount) ? html`<progress max="1" value=${part(use)} aria-label=${`${use.key || use.limit}: taken`}></progress> ${count(taken(use))} of ${count(use.amount)}` : count(taken(use)));

const inQueues = ({ queues = [] }) => (queues.length ? queues.map((queue, at) => html`${at > 0 && ", "}<a href=${link("queue", queue)}>${queue}</a>`) : "all queues");

/** Each limit with the uses that the answer has of it. A use of a queue is a part of the sum. */
function withUses({ limits = [], uses = [], preparing = [] }) {
  const of = new Map(limits.map(limit => [limit.name, { limit, uses: [], queues: [], isPreparing: preparing.includes(limit.name) }]));
  for (const use of uses) of.get(use.limit)?.[use.queue ? "queues" : "uses"].push(use);
  return [...of.values()].map(one => ({ ...one, uses: one.uses.sort(byNeed) }));
}

/** Whether all keys are paused together. */
function pauseOfAll({ limit, uses }) {
  const [first, ...others] = uses;
  const whole = uses.find(use => !use.key);
  if (whole || !limit.by?.length) return number(whole?.pausedUntil) ? whole : undefined;
  return number(first?.pausedUntil) && others.length && others.every(use => use.pausedUntil === first.pausedUntil) ? first : undefined;
}

/** How many tasks wait for a limit, or for one key of it. A use of a queue is a part of the sum. */
async function waiting(name, key = "") {
  const { uses = [] } = await call("GetLimits", { name, maxKeys: MOST, find: key });
  return uses.filter(use => !use.queue && (!key || use.key === key)).reduce((all, use) => all + number(use.waiting), 0);
}

function Row({ one, may, again }) {
  const { limit, isPreparing } = one;
  const pause = pauseOfAll(one);
  const use = one.uses.find(use => use.key || !limit.by?.length);
  return html`<tr><td><a href=${link("limits", limit.name)}>${limit.name}</a>${pause && html`<span class="chip hot">paused</span>`}${isPreparing && html`<span class="chip">being prepared</span>`}</td>
    <td class="text">${holds(limit)}</td><td>${use?.key && html`<a class="soft" href=${link("limits", limit.name, { key: use.key })}>${use.key}</a>`}</td><td>${use && html`<${Fullness} use=${use} />`}</td>
    <td class=${`n ${use && isHeld(use) && number(use.waiting) ? "hot" : ""}`}>${some(use?.waiting)}</td><td class="text">${(use ?? pause) && goesOn(use ?? pause)}${pause?.pauseReason && `: ${pause.pauseReason}`}</td>
    <td>${pause && html`<${Act} run=${() => call("PauseLimit", { name: limit.name })} ask=${letGo(limit.name, () => waiting(limit.name))} done=${again} disabled=${!may("operate")}>Resume</${Act}>`}</td></tr>`;
}

/** Limits, those that tasks wait for first, each with the key for which most wait. */
export function LimitTable({ found, of, may, again, queue }) {
  const all = withUses(found ?? {}).filter(({ limit }) => !queue || !limit.queues?.length || limit.queues.includes(queue));
  const order = (a, b) => (a.uses[0] && b.uses[0] ? byNeed(a.uses[0], b.uses[0]) : Boolean(b.uses[0]) - Boolean(a.uses[0])) || a.limit.name.localeCompare(b.limit.name);
  return html`<${Table} label="Limits by key" of=${of} titles=${["limit", "holds", "fullest", "taken", "#waiting", "more comes", ""]}>${all.sort(order).map(one => html`<${Row} key=${one.limit.name} one=${one} may=${may} again=${again} />`)}</${Table}>`;
}

/** Another amount, of all keys or of one. */
function Amount({ limit, label, hint, field, done, disabled }) {
  const [typed, setTyped] = useState({ text: "" });
  const type = ({ target }) => setTyped({ text: target.value, isNumber: target.value !== "" && target.validity.valid });
  return html`<label>${label}<input type="number" min="-1" placeholder=${hint} value=${typed.text} onInput=${type} onKeyDown=${onEnter} disabled=${disabled} /></label>
    <${Act} run=${() => call("SetLimit", { limit: { name: limit.name, ...field(typed.text) } })} done=${() => { setTyped({ text: "" }); done(); }} disabled=${disabled || !typed.isNumber}>Set</${Act}>`;
}

/** The tasks with a key: its last value is the finest. */
function tasksOf({ by = [], queues = [] }, key, stands) {
  const value = key.split("/").at(-1).replaceAll("%2F", "/").replaceAll("%25", "%");
  return link("tasks", "", { stands, ...(queues.length === 1 && { queue: queues[0] }), ...(by.at(-1) === "run" ? { run: value } : { key: by.at(-1), value }) });
}

function Key({ limit, use, isAllPaused, may, again }) {
  const isPaused = !isAllPaused && number(use.pausedUntil) > 0;
  const pause = () => call("PauseLimit", { name: limit.name, key: use.key, pauseFor: 3600 });
  const resume = async () => {
    await call("PauseLimit", { name: limit.name, key: use.key });
    const { uses = [] } = await call("GetLimits", { name: limit.name, maxKeys: MOST, find: use.key });
    // It still waits if all keys are paused together.
    if (uses.some(({ key, pausedUntil }) => key === use.key && number(pausedUntil))) await call("PauseLimit", { name: limit.name });
  };
  return html`<tr><td><a href=${tasksOf(limit, use.key)}>${use.key}</a>${isPaused && html`<span class="chip hot">paused</span>`}</td><td><${Fullness} use=${use} /></td>
    <td class="n">${number(use.reserved) ? html`<a class="soft" href=${tasksOf(limit, use.key, "in flight")}>${count(use.reserved)}</a>` : "–"}</td><td class="n">${some(use.spent)}</td><td class=${`n ${isHeld(use) && number(use.waiting) ? "hot" : ""}`}>${some(use.waiting)}</td>
    <td class="text">${goesOn(use)}${isPaused && use.pauseReason && `: ${use.pauseReason}`}</td><td>${use.firstUuid && html`<a class="soft" href=${link("task", use.firstUuid)}>needs ${count(use.firstNeeds)}</a>`}</td>
    <td>${isPaused ? html`<${Act} run=${resume} ask=${letGo(`${limit.name} of ${use.key}`, () => waiting(limit.name, use.key))} done=${again} disabled=${!may("operate")}>Resume</${Act}>` : html`<${Act} run=${pause} ask=${async () => `Let no worker have tasks of ${use.key} that ${limit.name} counts, for an hour?`} done=${again} disabled=${!may("operate")}>Pause</${Act}>`}</td></tr>`;
}

/** Who has taken how much of a limit, by key. */
function Keys({ one, of, wanted, may, again }) {
  const { limit, uses } = one;
  const isAllPaused = Boolean(pauseOfAll(one));
  const keys = uses.filter(use => use.key);
  return html`<${Table} label="Keys" of=${of} titles=${[limit.by.join(" / "), "taken", "#in flight", "#not back yet", "#waiting", "more comes", "first task", ""]}>${keys.map(use => html`<${Key} key=${use.key} ...${{ limit, use, isAllPaused, may, again }} />`)}</${Table}>
    <p class="soft">${keys.length ? (keys.length >= MANY && "These are the fullest. Another one is found by its name.") : wanted ? `None with “${wanted}” in its name has taken anything, or waits.` : "Nobody has taken anything, and nobody waits."}</p>`;
}

function One({ name, query, may }) {
  const wanted = query.key ?? "";
  const found = usePolled(() => call("GetLimits", { name, maxKeys: MANY, find: wanted }), [name, wanted]);
  const [one] = withUses(found.data ?? {});
  const key = useRef();
  if (!one) return html`<h2>${name}</h2><${Trouble} error=${found.error} />${found.data && html`<p>There is no such limit, or you may not see its queues. <${Similar} page="limits" name=${name} /></p>`}`;
  const { limit, uses: [sum], queues } = one;
  const [pause, isFixed] = [pauseOfAll(one), !may("operate")];
  const find = event => { event.preventDefault(); location.hash = link("limits", name, { key: event.target.key.value.trim() }); };
  const others = Object.entries(limit.amounts ?? {});
  return html`<h2>${name}${pause && html`<span class="chip hot">paused</span>`}</h2><${Trouble} error=${found.error} />
    ${pause && html`<p class="bar">Paused${pausedUntil(pause)}. <a href=${link("audit", "", { find: `pause limit ${name}` })}>Who did it</a></p>`}
    <p>Holds ${holds(limit)}. Counts the tasks of ${inQueues(limit)}.${one.isPreparing && " It is being prepared: its tasks are sorted first, and it holds nothing yet."}</p>
    <div class="row"><${Pause} isPaused=${Boolean(pause)} set=${(pauseFor, reason) => call("PauseLimit", { name, pauseFor, reason })} ask=${letGo(name, () => waiting(name))} done=${found.again} disabled=${isFixed} /></div>
    <div class="row"><${Amount} limit=${limit} label="Amount, 0 for none" hint=${limit.amount} field=${amount => ({ amount })} done=${found.again} disabled=${isFixed} />
      <${Act} run=${() => call("SetLimit", { limit: { name }, remove: true })} ask=${async () => `Remove the limit ${name}? Its tasks are free at once, and what they have taken is forgotten.`} done=${() => { location.hash = link("limits"); }} disabled=${isFixed}>Remove</${Act}></div>
    ${limit.by?.length ? html`<h3>Who has taken most</h3>
      <form class="row" onSubmit=${find} key=${wanted}><label>Key<input name="key" type="search" autocapitalize="none" defaultValue=${wanted} placeholder="a part of it" /></label><button>Find</button></form>
      <${Keys} one=${one} of=${found.of} wanted=${wanted} may=${may} again=${found.again} />
      <h3>Other amounts</h3>${others.length > 0 && html`<p>${others.slice(0, MOST).map(([key, amount]) => `${key}: ${number(amount) ? count(amount) : "no limit"}`).join(", ")}</p>`}
      <div class="row"><label>Key<input ref=${key} autocapitalize="none" defaultValue=${wanted} disabled=${isFixed} /></label><${Amount} limit=${limit} label="Its amount, -1 for that of all" field=${amount => ({ amounts: { [key.current.value.trim()]: amount } })} done=${found.again} disabled=${isFixed} /></div>` : html`
      ${sum && html`<p><${Fullness} use=${sum} /> taken, and ${count(sum.waiting)} waiting.${!pause && goesOn(sum) && ` More comes ${number(sum.nextBack) ? "at " : ""}${goesOn(sum)}.`}</p>`}
      <${Table} label="Queues" of=${found.of} titles=${["queue", "#in flight", "#waiting"]}>${queues.map(use => html`<tr key=${use.queue}><td><a href=${link("queue", use.queue)}>${use.queue}</a></td><td class="n">${some(use.reserved)}</td><td class="n">${some(use.waiting)}</td></tr>`)}</${Table}>`}`;
}

export function Limits({ name, query, may }) {
  return name ? html`<${One} name=${name} query=${query} may=${may} />` : html`<${All} may=${may} />`;
}

/** Several names in one field. */
const names = text => text.split(",").map(name => name.trim()).filter(Boolean);

/** Without a unit, a limit counts tasks. With the unit "tasks", it would count only what submits say that they cost. */
const counted = unit => (/^tasks?$/i.test(unit) ? "" : unit);

function NewLimit({ may, again }) {
  const form = useRef();
  const set = async () => {
    const { name, queues, by, unit, amount, per } = Object.fromEntries(new FormData(form.current));
    if ((await call("GetLimits", { name: name.trim() })).limits?.length && name.trim()) throw new Error(`there is a limit ${name.trim()} already`);
    await call("SetLimit", { limit: { name: name.trim(), queues: names(queues), by: names(by), unit: counted(unit.trim()), amount: amount || undefined, per } });
    form.current.reset();
  };
  const field = (name, label, hint, type = "text") => html`<label>${label}<input name=${name} type=${type} min="0" autocapitalize="none" placeholder=${hint} /></label>`;
  return html`<form class="row" ref=${form} onSubmit=${event => event.preventDefault()} onKeyDown=${event => event.key === "Enter" && event.target.name && form.current.querySelector("button").click()}>${field("name", "New limit", "customers")}${field("queues", "Queues", "all")}${field("by", "For each", "customer")}${field("amount", "Amount", "30", "number")}
    <label>Within<select name="per"><option value="0">at once</option>${PERIODS.map(seconds => html`<option value=${seconds}>${length(seconds)}</option>`)}</select></label>${field("unit", "Unit", "none")}
    <${Act} disabled=${!may("operate")} run=${set} done=${again}>Set</${Act}></form>`;
}

function All({ may }) {
  const found = usePolled(() => call("GetLimits", { maxKeys: FEW }), []);
  return html`<h2>Limits</h2><${Trouble} error=${found.error} /><${LimitTable} found=${found.data} of=${found.of} may=${may} again=${found.again} />
    ${found.data && !found.data.limits?.length && html`<p class="soft">There is none yet.</p>`}
    <${NewLimit} may=${may} again=${found.again} />`;
}

// Line charts of the statistics history.
import { useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { ApiError, call, usePolled } from "../core/api.js";
import { ErrorBanner } from "../core/components.js";
import { count, duration, failed, formatSeconds, isUtc, micros, ms, number, timestamp, zone } from "../core/format.js";
import { html } from "../core/html.js";
import { Annotations, annotationLines, annotationTooltip } from "./annotations.js";

const HEIGHT_PX = 210;
const LABEL_PX = 20;
/** Tasks are counted, so their axes have no fractional ticks. */
const COUNT_TICKS = Array.from({ length: 12 }, (_, power) => [1, 2, 5].map(digit => digit * 10 ** power)).flat();
const short = new Intl.NumberFormat("en", { notation: "compact" });

let library;
/** Loads uPlot on first use, because most pages have no chart. */
const loadLibrary = () => library ??= new Promise((onload, reject) => {
  const onerror = () => { library = undefined; reject(new ApiError("offline", "this node is not responding")); };
  document.head.append(Object.assign(document.createElement("script"), { src: "vendor/uplot.js", onload, onerror }));
});

const stepName = seconds => formatSeconds(seconds).replace(/^1 /, "");
const color = name => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

/** Creates a line chart. A second scale has its axis on the right. `marks` is the plugin that draws annotations. */
function plot(place, stepLengthS, unit, lines, data, marks) {
  const probe = document.body.appendChild(document.createElement("span"));
  const seen = name => { probe.style.color = color(name); return getComputedStyle(probe).color; };
  const axis = { stroke: seen("--soft"), grid: { stroke: "#8883", width: 1 }, ticks: { show: false }, labelSize: LABEL_PX, labelFont: "12px system-ui, sans-serif" };
  const time = { ...axis, label: `End of each ${stepName(stepLengthS)} (${zone()})`, size: 26, space: 60, values: (_, splits, __, ___, step) => splits.map(at => (step < 86400 ? timestamp(at * 1e9).slice(11, 16) : timestamp(at * 1e9).slice(5, 10))) };
  const left = { ...axis, label: unit, size: 44, incrs: COUNT_TICKS, values: (_, splits) => splits.map(at => short.format(at)) };
  const hasCounts = lines.some(([, , scale]) => scale === "y");
  const right = { ...axis, label: "Run time", scale: "us", size: 56, ...(hasCounts && { side: 1, grid: { show: false } }), values: (_, splits) => splits.map(micros) };
  const series = lines.map(([label, name, scale]) => ({ label, scale, stroke: seen(name), width: 1.6, points: { show: scale === "us", size: 4 }, value: (_, at) => (at == null ? "–" : scale === "us" ? micros(at) : count(at)) }));
  probe.remove();
  const hasRight = series.some(({ scale }) => scale === "us");
  // Axes start at 0, so that a small change does not look like a collapse.
  const range = ifEmpty => (_, __, max) => [0, 1.05 * max || ifEmpty];
  const scales = { y: { range: range(1) }, us: { range: range(1e6) } };
  const times = { label: "Time", value: (_, end) => (end ? `${timestamp((end - stepLengthS) * 1e9).slice(0, 16)} to ${timestamp(end * 1e9).slice(stepLengthS < 86400 ? 11 : 5, 16)}` : "–") };
  const tzDate = at => (isUtc() ? uPlot.tzDate(new Date(at * 1000), "Etc/UTC") : new Date(at * 1000));
  return new uPlot({ width: place.clientWidth, height: HEIGHT_PX, tzDate, plugins: [marks], scales, series: [times, ...series], axes: [time, ...(hasCounts ? [left] : []), ...(hasRight ? [right] : [])], cursor: { sync: { key: "time" } } }, data, place);
}

const darkMode = matchMedia("(prefers-color-scheme: dark)");

/** A canvas does not follow the style sheet, so charts are recreated when the color scheme changes. */
function useDarkMode() {
  const [isDark, setDark] = useState(darkMode.matches);
  useEffect(() => {
    const update = () => setDark(darkMode.matches);
    darkMode.addEventListener("change", update);
    return () => darkMode.removeEventListener("change", update);
  }, []);
  return isDark;
}

/** Charts the steps of a history. `onPick` receives the step that the user selects. */
function Chart({ steps: all, marks = [], stepLengthS, isFunction, onPick }) {
  const isDark = useDarkMode();
  // The incomplete current minute would look like a collapse. An incomplete hour or day is still useful.
  const steps = stepLengthS > 60 ? all : all.slice(0, -1);
  const place = useRef();
  const charts = useRef([]);
  const newest = useRef();
  newest.current = marks;
  // At the start of its step, a value would appear before the deployment that caused it.
  const times = steps.map(step => ms(step.start) / 1000 + stepLengthS);
  const known = value => (value === undefined ? null : number(value));
  const hasUnfinished = !isFunction && all.some(step => step.unfinished !== undefined);
  const hasMoves = all.some(step => step.events?.moved);
  // Each line has a label, a color, a scale, and its value in a step.
  const rates = [
    !isFunction && ["Submitted", "--in", "y", step => number(step.events?.submitted)],
    ["Completed", "--out", "y", step => number(step.events?.completed)], hasMoves && ["Moved to another stage", "--suspended", "y", step => number(step.events?.moved)], ["Failed", "--hot", "y", step => failed(step.events)],
  ].filter(Boolean);
  const state = [
    hasUnfinished && ["Unfinished", "--in", "y", step => known(step.unfinished)],
    ["Median run time", "--soft", "us", step => known(step.workedP50Us)], isFunction && ["99th percentile", "--suspended", "us", step => known(step.workedP99Us)],
  ].filter(Boolean);
  const data = [rates, state].map(lines => [times, ...lines.map(line => steps.map(line[3]))]);
  useEffect(() => {
    let onHover;
    const now = () => newest.current;
    const first = plot(place.current.firstChild, stepLengthS, `Tasks per ${stepName(stepLengthS)}`, rates, data[0], annotationLines(now, stepLengthS, (...at) => onHover?.(...at)));
    onHover = annotationTooltip(first.over);
    charts.current = [first, plot(place.current.lastChild, stepLengthS, "Backlog (tasks)", state, data[1], annotationLines(now, stepLengthS))];
    const fit = new ResizeObserver(([{ contentRect: { width } }]) => width && charts.current.forEach(chart => chart.width !== width && chart.setSize({ width, height: chart.height })));
    fit.observe(place.current.firstChild);
    return () => { fit.disconnect(); charts.current.forEach(chart => chart.destroy()); };
  }, [hasUnfinished, hasMoves, isDark]);
  useEffect(() => charts.current.forEach((chart, at) => {
    const { data: [before], scales: { x: { min, max } } } = chart;
    // A new chart has no scale yet.
    const isZoomed = min != null && (min > before[0] || max < before.at(-1));
    chart.setData(data[at], !isZoomed);
    if (isZoomed) chart.setScale("x", { min, max });
  }), [all]);
  const pick = () => steps[charts.current[0].cursor.idx] && onPick?.(steps[charts.current[0].cursor.idx]);
  const press = event => {
    if (event.key === "Enter") pick();
    const { cursor, series: [{ idxs: [first, last] }] } = charts.current[0];
    const to = { ArrowLeft: (cursor.idx ?? last + 1) - 1, ArrowRight: (cursor.idx ?? last) + 1, Home: first, End: last }[event.key];
    if (to === undefined) return;
    event.preventDefault();
    const at = Math.min(last, Math.max(first, to));
    charts.current.forEach(chart => chart.setCursor({ left: chart.valToPos(times[at], "x"), top: 0 }));
    place.current.ariaValueNow = at;
    place.current.ariaValueText = [...place.current.querySelectorAll(".u-series > *, .tooltip")].map(cell => cell.textContent).join(" ");
  };
  return html`<div class="chart" ref=${place} role="slider" tabindex="0" aria-valuemax=${steps.length - 1} aria-valuenow="0"
    aria-label=${`${isFunction ? "Completed" : "Submitted, completed"}${hasMoves ? ", moved" : ""} and failed tasks per ${duration(stepLengthS * 1000)}. Use the arrow keys to move${onPick ? " and Enter to select" : ""}`} onKeyDown=${press} onClick=${event => event.target.closest(".u-over") && pick()}><div /><div /></div>`;
}

/** The step length in seconds, the label, and the number of steps. */
const STEPS = [["60", "15 minutes", 15], ["60", "1 hour", 60], ["60", "2 hours, by minute", 120], ["60", "24 hours, by minute", 1440], ["3600", "2 days, by hour", 48], ["86400", "100 days, by day", 100]];

/** The history of one queue or of all queues, optionally for one function (`handler`). `onPick` receives the selected step and its length in seconds. */
export function History({ queue = "", handler, onPick }) {
  // For a single queue, per-minute statistics are retained for only two hours.
  const kept = STEPS.filter(([, , many]) => !(queue || handler) || many <= 120);
  const [step, setStep] = useState(STEPS[1]);
  const [stepLengthS, , many] = step;
  const since = () => String(Math.round((Date.now() - number(stepLengthS) * many * 1000) * 1e6));
  const load = async () => {
    const [found] = await Promise.all([call("GetHistory", { queue, function: handler, stepLengthS, since: since() }), loadLibrary()]);
    return { ...found, step };
  };
  const history = usePolled(load, [queue, handler, step], many > 120 ? 60000 : 10000);
  return html`<div class="row"><label class="inline">Time range<select onChange=${event => setStep(kept[event.target.selectedIndex])}>${kept.map(one => html`<option selected=${one === step}>${one[1]}</option>`)}</select></label></div><${ErrorBanner} error=${history.error} />
    ${history.data?.step === step && html`<${Chart} key=${step[1] + zone()} steps=${history.data.steps} marks=${history.data.marks} stepLengthS=${number(stepLengthS)} isFunction=${Boolean(handler)} onPick=${onPick && (one => onPick(one, stepLengthS))} /><${Annotations} marks=${history.data.marks ?? []} done=${history.again} />`}`;
}

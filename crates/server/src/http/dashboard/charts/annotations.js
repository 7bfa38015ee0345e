// Chart annotations: deployments, changed settings, pauses and new workers.
import { useContext, useState } from "../vendor/preact-htm.js";
import { PageContext, call } from "../core/api.js";
import { ActionButton, onEnter } from "../core/components.js";
import { clock, count, ms, timestamp } from "../core/format.js";
import { escapeControls, html } from "../core/html.js";

const MAX_SHOWN = 10;
/** Within this distance, the pointer is over an annotation's line. */
const NEAR_PX = 6;

/** A uPlot plugin that draws annotations as lines. `now` returns them, and `onHover` receives those near the cursor or in its step. */
export function annotationLines(now, stepLengthS, onHover) {
  const at = mark => ms(mark.time) / 1000;
  const draw = chart => {
    const { ctx, bbox: { left, top, width, height } } = chart;
    ctx.save();
    Object.assign(ctx, { strokeStyle: getComputedStyle(chart.root).color, globalAlpha: 0.6, lineWidth: devicePixelRatio });
    ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio]);
    ctx.beginPath();
    for (const x of now().map(mark => chart.valToPos(at(mark), "x", true)).filter(x => x >= left && x <= left + width)) {
      ctx.moveTo(x, top);
      ctx.lineTo(x, top + height);
    }
    ctx.stroke();
    ctx.restore();
  };
  const setCursor = chart => {
    const { left, idx } = chart.cursor;
    const stepEnd = chart.data[0][idx];
    const isNear = mark => Math.abs(chart.valToPos(at(mark), "x") - left) <= NEAR_PX || (at(mark) >= stepEnd - stepLengthS && at(mark) < stepEnd);
    onHover(left < 0 ? [] : now().filter(isNear), left);
  };
  return { hooks: { draw, ...(onHover && { setCursor }) } };
}

/** A tooltip that shows the annotations at the cursor. */
export function annotationTooltip(place) {
  const tooltip = place.appendChild(Object.assign(document.createElement("div"), { className: "tooltip", hidden: true }));
  return (marks, left) => {
    const isLeft = left < place.clientWidth / 2;
    tooltip.textContent = marks.slice(-MAX_SHOWN).map(mark => `${clock(ms(mark.time))} ${escapeControls(mark.text)}`).join("\n");
    tooltip.hidden = !marks.length;
    Object.assign(tooltip.style, isLeft ? { left: `${left + 8}px`, right: "" } : { left: "", right: `${place.clientWidth - left + 8}px` });
  };
}

const Line = ({ mark }) => html`<li><span class="soft">${timestamp(mark.time)}</span> <span>${mark.text}${mark.who && html` <span class="soft">by ${mark.who}</span>`}</span></li>`;

/** The list of annotations, newest first, and a field to add one. */
export function Annotations({ marks, done }) {
  const { may } = useContext(PageContext);
  const [text, setText] = useState("");
  const lines = marks.toReversed().map(mark => html`<${Line} key=${mark.time + mark.text} mark=${mark} />`);
  return html`<div class="marks">${lines.length > 0 && html`<p><b>Changes and annotations</b></p><ul class="plain">${lines.slice(0, MAX_SHOWN)}</ul>
      ${lines.length > MAX_SHOWN && html`<details><summary>${count(lines.length - MAX_SHOWN)} older</summary><ul class="plain">${lines.slice(MAX_SHOWN)}</ul></details>`}`}
    <div class="row"><label>New annotation<input value=${text} maxlength="200" placeholder="Deployed shop 2.4.1" disabled=${!may("operate")} onKeyDown=${onEnter} onInput=${event => setText(event.target.value)} /></label>
      <${ActionButton} disabled=${!may("operate") || !text.trim()} run=${() => call("Mark", { text: text.trim() })} done=${() => { setText(""); done(); }}>Add annotation</${ActionButton}></div></div>`;
}

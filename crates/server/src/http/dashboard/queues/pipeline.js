// The picture of a queue's pipeline. The server finds the stages, their order and the bottleneck.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ErrorBanner } from "../core/components.js";
import { counted, micros } from "../core/format.js";
import { html } from "../core/html.js";
import { Arrows } from "./pipeline-arrows.js";
import { StageBox } from "./pipeline-stage.js";

/** The label and the number of minutes. */
const PERIODS = Object.entries({ "Last 15 minutes": 15, "Last hour": 60, "Last day": 1440, "Last week": 10080 });

/** @param {{ times?: import("./pipeline-types.js").Lengths }} props */
function CompletionTime({ times }) {
  if (!times?.count) return null;
  return html`<p>
    From submit to completion: <b>${micros(times.p50Us)}</b> median, <b>${micros(times.p99Us)}</b> p99.${" "}
    <span class="soft">Measured on this queue's newest ${counted(times.count, "completed task")}, whatever the period.</span>
  </p>`;
}

/** @param {{ queue: string }} props */
export function Pipeline({ queue }) {
  const [minutes, setMinutes] = useState(60);
  const load = () => call("GetPipeline", { queue, since: `${Date.now() - minutes * 60000}000000` });
  const { data, error } = usePolled(load, [queue, minutes], 5000);
  /** @type {import("./pipeline-types.js").Stage[]} */
  const stages = data?.stages ?? [];
  const bottleneck = stages.find(stage => stage.isBottleneck);
  /** @param {{ currentTarget: HTMLSelectElement }} event */
  const select = event => setMinutes(Number(event.currentTarget.value));
  return html`<section aria-label="Pipeline">
    <link rel="stylesheet" href="queues/pipeline.css" />
    <h3>Pipeline</h3>
    <div class="row">
      <label class="inline">
        Period
        <select onChange=${select}>
          ${PERIODS.map(([label, value]) => html`<option value=${value} selected=${value === minutes}>${label}</option>`)}
        </select>
      </label>
      <span class="soft">Tasks and workers are current. Median times, failures and routes cover the period.</span>
    </div>
    <${ErrorBanner} error=${error} />
    ${
      bottleneck &&
      html`<p>Tasks wait longest in <b>${bottleneck.queue !== queue && `${bottleneck.queue} › `}${bottleneck.state}</b>.</p>`
    }
    <${CompletionTime} times=${data?.completionTime} />
    <div class="pipeline">
      <ol aria-label="Stages">
        ${stages.map((it, at) => html`<${StageBox} key=${JSON.stringify([it.queue, it.state])} ...${{ stages, at, queue }} />`)}
      </ol>
      <${Arrows} stages=${stages} />
    </div>
    ${data?.hasMore && html`<p class="soft">Only the ${counted(stages.length, "busiest stage")} are shown.</p>`}
    ${data && !data.isComplete && html`<p class="soft">Some statistics for this period are missing.</p>`}
  </section>`;
}

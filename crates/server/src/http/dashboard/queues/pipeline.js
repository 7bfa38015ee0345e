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

/**
 * The settings of the other queues that next tasks lead to.
 * @param {string[]} queues
 */
function useSettingsOf(queues) {
  const load = () => Promise.all(queues.map(async queue => (await call("GetQueue", { queue })).settings));
  return usePolled(load, [JSON.stringify(queues)], 5000);
}

/**
 * @typedef {import("./pipeline-types.js").QueueSettings} QueueSettings
 * @param {{ queue: string, settings: QueueSettings } & import("./pipeline-types.js").StageActions} props
 */
export function Pipeline({ queue, settings, edit, may, done }) {
  const [minutes, setMinutes] = useState(60);
  const load = () => call("GetPipeline", { queue, since: `${Date.now() - minutes * 60000}000000` });
  const { data, error, again } = usePolled(load, [queue, minutes], 5000);
  /** @type {import("./pipeline-types.js").Stage[]} */
  const stages = data?.stages ?? [];
  const others = useSettingsOf([...new Set(stages.map(stage => stage.queue))].filter(name => name !== queue));
  /** @type {QueueSettings[]} */
  const allSettings = [settings, ...(others.data ?? [])];
  const actions = { edit, may, done: () => [done, again, others.again].forEach(refresh => refresh()) };
  /** @type {(stage: import("./pipeline-types.js").Stage, at: number) => unknown} */
  const box = (stage, at) =>
    html`<${StageBox} key=${JSON.stringify([stage.queue, stage.state])} ...${{ stages, at, queue, actions }}
      settings=${allSettings.find(it => it.queue === stage.queue)} />`;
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
    <${ErrorBanner} error=${error ?? others.error} />
    ${
      bottleneck &&
      html`<p>Tasks wait longest in <b>${bottleneck.queue !== queue && `${bottleneck.queue} › `}${bottleneck.state}</b>.</p>`
    }
    <${CompletionTime} times=${data?.completionTime} />
    <div class="pipeline">
      <ol aria-label="Stages">${stages.map(box)}</ol>
      <${Arrows} stages=${stages} />
    </div>
    ${data?.hasMore && html`<p class="soft">Only the ${counted(stages.length, "busiest stage")} are shown.</p>`}
    ${data && !data.isComplete && html`<p class="soft">Some statistics for this period are missing.</p>`}
  </section>`;
}

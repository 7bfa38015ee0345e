// One box of the pipeline picture.
import { link } from "../core/components.js";
import { count, countOrDash, duration, micros, number, percent } from "../core/format.js";
import { html } from "../core/html.js";
import { StagePauseButton } from "./stage-pauses.js";
import { EditStage, describeStage, stageSettings } from "./stage-settings.js";

/** @typedef {import("./pipeline-types.js").Stage} Stage */
/** @typedef {import("./pipeline-types.js").QueueSettings} QueueSettings */
/** @typedef {import("./pipeline-types.js").StageActions} StageActions */

/** @param {{ stage: Stage }} props */
function Statistics({ stage }) {
  const [waiting, failed] = [number(stage.waiting), number(stage.failed)];
  const cells = [
    ["Waiting", countOrDash(waiting), stage.isBottleneck && waiting > 0],
    ["Running", countOrDash(stage.running)],
    ["Workers", stage.workers === undefined ? "?" : count(stage.workers), stage.workers === "0" && waiting > 0],
    ["Wait", micros(stage.waited?.p50Us)],
    ["Run time", micros(stage.worked?.p50Us)],
    ["Failures", percent(failed, failed + number(stage.succeeded)), failed > 0],
  ];
  return html`<dl>
    ${cells
      .slice(0, stage.isResting ? 1 : undefined)
      .map(([name, value, isAlarming]) => html`<div><dt>${name}</dt><dd class=${isAlarming ? "hot" : ""}>${value}</dd></div>`)}
  </dl>`;
}

/** @param {{ stage: Stage }} props */
function Remarks({ stage }) {
  const remarks = [
    stage.isResting && "Tasks rest here; no worker claims them.",
    number(stage.longestWaitMs) >= 1000 && `Longest wait: ${duration(number(stage.longestWaitMs))}.`,
    stage.delayed && `${count(stage.delayed)} not yet due.`,
    stage.sharesWorkingState && `Run time and failures cover all stages that run in ${stage.workingStates?.join(", ")}.`,
  ].filter(Boolean);
  return remarks.length > 0 && html`<p class="soft">${remarks.join(" ")}</p>`;
}

/** @param {{ stages: Stage[], at: number }} props */
function Departures({ stages, at }) {
  const { queue, state, routes = [], routedElsewhere, completed, dead } = stages[at];
  const texts = routes.map(route => {
    const [to, isLoop] = [stages[number(route.stage)], number(route.stage) < at];
    const nextTasks = `next ${route.count === "1" ? "task" : "tasks"} in ${to.queue} ›`;
    const direction = to.queue !== queue ? nextTasks : isLoop ? "back to" : "to";
    return html`<span class=${isLoop ? "warning" : ""}><b>${count(route.count)}</b> ${direction} ${to.state}</span>`;
  });
  const deadTasks = link("tasks", "", { queue, stage: state, stands: "dead" });
  return html`<p class="departures">
    ${completed && html`<span><b>${count(completed)}</b> completed</span>`}
    ${texts}${routedElsewhere && html`<span><b>${count(routedElsewhere)}</b> to other stages</span>`}
    ${dead && html`<span><a class="hot" href=${deadTasks}><b>${count(dead)}</b> became dead</a></span>`}
  </p>`;
}

/** @param {{ settings: QueueSettings, stage: string } & StageActions} props */
function Controls({ settings, stage, edit, may, done }) {
  const { queue, pausedStates = [] } = settings;
  const own = describeStage(stageSettings(settings, stage));
  const isPaused = pausedStates.some(pause => pause.state === stage);
  return html`<div class="controls">
    <p class="soft">${own && `Settings: ${own}`}</p>
    <${EditStage} ...${{ queue, stage, edit, may }} />
    <${StagePauseButton} ...${{ queue, stage, isPaused, may, done }} />
  </div>`;
}

/** @param {{ stages: Stage[], at: number, queue: string, settings?: QueueSettings, actions: StageActions }} props */
export function StageBox({ stages, at, queue, settings, actions }) {
  const stage = stages[at];
  const classes = `stage ${stage.isBottleneck ? "bottleneck" : ""} ${stage.isResting ? "resting" : ""}`;
  const about = stage.queue === queue ? stage.state : `${stage.state} in ${stage.queue}`;
  return html`<li class=${classes} data-about=${about} style=${{ gridRow: `${at + 1}` }}>
    <div>
      <h4>
        ${stage.queue !== queue && html`<a href=${link("queue", stage.queue)}>${stage.queue}</a>${" › "}`}
        <a href=${link("tasks", "", { queue: stage.queue, stage: stage.state })}>${stage.state}</a>
        ${stage.isBottleneck && html`<span class="chip hot">bottleneck</span>`}
        ${stage.isPaused && html`<span class="chip hot">paused</span>`}
      </h4>
      <${Remarks} stage=${stage} />
      <${Departures} stages=${stages} at=${at} />
    </div>
    <${Statistics} stage=${stage} />
    ${settings && html`<${Controls} settings=${settings} stage=${stage.state} ...${actions} />`}
  </li>`;
}

// The settings of a queue's stages: their summary, their list and the dialog that changes them.
import { useEffect, useRef } from "../vendor/preact-htm.js";
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner } from "../core/components.js";
import { counted, formatSeconds, ms, number } from "../core/format.js";
import { html } from "../core/html.js";
import { AutocompleteField } from "../core/suggest.js";
import { describeQueueLimits } from "../limits/throttling.js";
import { ATTEMPTS_HELP, ChangesForm, RATE_FIELDS, backoffFields } from "./settings-form.js";

/** @typedef {import("./pipeline-types.js").QueueSettings} QueueSettings */
/** @typedef {import("./pipeline-types.js").StageSettings} StageSettings */
/** @typedef {import("./pipeline-types.js").StageActions} StageActions */

const DEAD = "dead";
const INHERITED = "as in the queue";
const RELEASES_KEY = { name: "releasesKey", label: "Release the ordering key", type: "checkbox" };

const SECTIONS = {
  "Time limit, retries and leases": [
    { name: "timeLimit", label: "Time limit per attempt (seconds)", unset: INHERITED },
    { name: "maxAttempts", label: "Maximum attempts", unset: INHERITED, isLimit: true, help: ATTEMPTS_HELP },
    ...backoffFields("retryBackoff", INHERITED),
    { name: "claimTimeout", label: "Lease duration (seconds)", unset: INHERITED },
  ],
  "Limits, in addition to the queue's": [
    { name: "maxInFlight", label: "Concurrency limit (running tasks)", unset: "unlimited", isLimit: true },
    ...RATE_FIELDS,
  ],
  Waiting: [
    { name: "acceptableWait", label: "Acceptable wait before a notification (seconds; -1 for off)", unset: INHERITED, min: -1 },
    {
      name: "maxWait",
      label: "Maximum wait (such as 7d)",
      unset: "unlimited",
      type: "retention",
      isLimit: true,
      help: "A task that waits longer leaves the stage, even during a pause. This also applies to waiting tasks.",
    },
    { name: "afterMaxWait", label: "Next state of overdue tasks", unset: DEAD, type: "text", requires: "maxWait" },
    { ...RELEASES_KEY, help: "In an ordered queue, later tasks may overtake those that wait in this stage." },
  ],
};
const DEAD_SECTIONS = {
  Ordering: [{ ...RELEASES_KEY, help: "In an ordered queue, later tasks may overtake dead ones instead of waiting for them." }],
};

/** @type {(settings: QueueSettings, stage: string) => StageSettings} */
export const stageSettings = ({ stages = [] }, stage) => stages.find(it => it.stage === stage) ?? { stage };

/**
 * A stage's own settings in a few words; empty if it has none.
 * @param {StageSettings} settings
 */
export function describeStage(settings) {
  const { maxAttempts, retryBackoff, claimTimeout, timeLimit, acceptableWait, maxWait, afterMaxWait, releasesKey } = settings;
  /** @param {string | undefined} seconds */
  const length = seconds => formatSeconds(number(seconds));
  const texts = [
    maxAttempts && counted(maxAttempts, "attempt"),
    retryBackoff && `backoff from ${length(retryBackoff.initial)}`,
    claimTimeout && `lease ${length(claimTimeout)}`,
    timeLimit && `time limit ${length(timeLimit)}`,
    ...describeQueueLimits(settings),
    acceptableWait && (number(acceptableWait) < 0 ? "any wait is acceptable" : `acceptable wait ${length(acceptableWait)}`),
    maxWait && `moves to ${afterMaxWait ?? DEAD} after ${length(maxWait)}`,
    releasesKey && "releases the ordering key",
  ];
  return texts.filter(Boolean).join(" · ");
}

/**
 * Whether a shorter maximum wait would move tasks immediately. Their last update stands in for the start of their wait.
 * @param {string} stage
 * @param {{ maxWait?: number }} request
 * @param {{ settings: QueueSettings, readAt: string }} about
 */
async function movesNow(stage, { maxWait = -1 }, { settings, readAt }) {
  if (maxWait < 0 || maxWait >= Number(stageSettings(settings, stage).maxWait ?? Infinity)) return false;
  const updatedBefore = `${Math.max(Math.floor(ms(readAt)) - maxWait * 1000, 1)}000000`;
  const filter = { queue: settings.queue, stage, statuses: ["waiting"], updatedBefore };
  const { tasks, nextPageToken } = await call("ListTasks", { filter, pageSize: 1 });
  return Boolean(tasks?.length || nextPageToken);
}

/** @param {string} stage */
const scopeOf = stage => ({
  id: "stage",
  label: `Settings of the stage ${stage}`,
  sections: stage === DEAD ? DEAD_SECTIONS : SECTIONS,
  intro: () => (stage === DEAD ? "Dead tasks have only this setting." : "An empty field unsets a setting."),
  /** @param {QueueSettings} settings */
  select: settings => stageSettings(settings, stage),
  /** @param {object} changes */
  wrap: changes => ({ stage: { stage, ...changes } }),
  risk: {
    applies: movesNow.bind(null, stage),
    warning: "some tasks have already waited for longer than the maximum, and would leave the stage now",
    confirm: "Save and move",
  },
});

/**
 * Warns about a name that may be misspelled.
 * @param {{ queue: string, stage: string }} props
 */
function UnknownStage({ queue, stage }) {
  const { data } = usePolled(() => call("GetQueueFigures", { queue, maxLines: 1000 }), [queue], SLOW_POLL_MS);
  /** @type {{ state: string }[]} */
  const lines = data?.lines ?? [];
  if (stage === DEAD || !lines.length || lines.some(line => line.state === stage)) return null;
  return html`<p class="warning">This stage has had no tasks in the last hour. If that is unexpected, check its name.</p>`;
}

/** @param {{ queue: string, stage: string, may: StageActions["may"], close: () => void }} props */
export function StageDialog({ queue, stage, may, close }) {
  const { data: about, error, again: done } = usePolled(() => call("GetQueue", { queue }), [queue]);
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => dialog.current?.showModal(), []);
  return html`<dialog class="settings" ref=${dialog} aria-label=${`Stage ${stage}`} onClose=${close}>
    <header>
      <h2>Stage ${stage} of ${queue}</h2>
      <button type="button" onClick=${() => dialog.current?.close()}>Close</button>
    </header>
    <${ErrorBanner} error=${error} />
    <${UnknownStage} ...${{ queue, stage }} />
    ${about && html`<${ChangesForm} scope=${scopeOf(stage)} disabled=${!may("operate")} ...${{ queue, about, done }} />`}
  </dialog>`;
}

/** @param {{ queue: string, stage: string } & Omit<StageActions, "done">} props */
export function EditStage({ queue, stage, edit, may }) {
  const text = may("operate") ? "Edit settings" : "Show settings";
  return html`<button type="button" aria-label=${`${text}: ${stage}`} onClick=${() => edit({ queue, stage })}>${text}</button>`;
}

/**
 * The stages that have settings, with or without tasks, and a field that opens any other stage.
 * @param {{ queue: string, stages?: StageSettings[] } & StageActions} props
 */
export function StageList({ queue, stages = [], edit, may, done }) {
  const disabled = !may("operate");
  /** @param {StageSettings} settings */
  const item = settings => {
    const { stage } = settings;
    const run = () => call("SetQueue", { queue, stage: { stage, clear: true } });
    const ask = () => `Remove all settings of the stage ${stage}? Its tasks, its pause and its named limits remain.`;
    return html`<li key=${stage} class="row" data-about=${stage}>
      <span><b>${stage}</b> <span class="soft">${describeStage(settings)}</span></span>
      <${EditStage} ...${{ queue, stage, edit, may }} />
      <${ActionButton} kind="danger" ...${{ run, ask, done, disabled }}>Remove settings</${ActionButton}>
    </li>`;
  };
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  const add = event => {
    event.preventDefault();
    const stage = String(new FormData(event.currentTarget).get("stage")).trim();
    event.currentTarget.reset();
    if (stage) edit({ queue, stage });
  };
  // The suggestions are the stages of the form's queue.
  const form = html`<form class="row" aria-label="Add a stage" onSubmit=${add}>
    <input type="hidden" name="queue" value=${queue} />
    <${AutocompleteField} name="stage" label="Stage" tasks=${[]} required />
    <button>Add settings</button>
  </form>`;
  return html`<h3>Stages with settings</h3>
    ${stages.length > 0 && html`<ul class="plain" aria-label="Stage settings">${stages.map(item)}</ul>`}
    ${!stages.length && html`<p class="soft">None. Each stage of a pipeline can have its own retries, limits and deadline.</p>`}
    ${!disabled && form}`;
}

// Displays the server's reasons why a task is waiting.
import { link, splitByNames } from "../core/components.js";
import { futureTime, number } from "../core/format.js";
import { html } from "../core/html.js";

function Reason({ reason: { text, time, timeLabel, note, uuids = [], limit, key } }) {
  const links = new Map(uuids.map(uuid => [uuid, html`<a href=${link("task", uuid)}>${uuid}</a>`]));
  if (limit) links.set(`\`${limit}\``, html`<a href=${link("limits", limit, { key })}>${limit}</a>`);
  const pieces = splitByNames(text, [...links.keys()]).map(piece => links.get(piece) ?? piece);
  return html`<li>${pieces}${number(time) > 0 && ` ${timeLabel} ${futureTime(time)}`}${note && `: ${note}`}</li>`;
}

export const WaitReasons = ({ reasons }) => html`<ul class="plain">${reasons.map(reason => html`<${Reason} reason=${reason} />`)}</ul>`;

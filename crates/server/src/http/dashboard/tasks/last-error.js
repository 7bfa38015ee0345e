// The error at the top of a task's page.
import { html } from "../core/html.js";
import { escapeTerminalControls } from "./log.js";

/** @param {{ message?: string, details?: { errorType?: string, location?: string, stackTrace?: string } }} props */
export function LastError({ message, details: { errorType, location: frame, stackTrace } = {} }) {
  if (!message && !errorType && !stackTrace) return null;
  return html`<section class="failure" aria-label="Last error">
    <h3>Last error${errorType && `: ${errorType}`}${frame && ` at ${frame}`}</h3>
    ${message && html`<p>${escapeTerminalControls(message)}</p>`}
    ${stackTrace && stackTrace !== message && html`<pre tabindex="0">${escapeTerminalControls(stackTrace)}</pre>`}
  </section>`;
}

// Displays a payload, a result or a step's value as JSON, text or hex, and a stack trace.
import { useMemo, useState } from "../vendor/preact-htm.js";
import { bytesOf, count } from "../core/format.js";
import { html } from "../core/html.js";
import { JSON_TOKEN, mask } from "../core/settings.js";

const [OPEN, CLOSE] = [new Set("[{"), new Set("]}")];

/** Pretty-prints JSON. Numbers are copied verbatim, because JavaScript would round large ones. */
function indentJson(json) {
  JSON.parse(json);
  let [out, depth, before] = ["", 0, ""];
  for (const [token] of json.matchAll(JSON_TOKEN)) {
    if (CLOSE.has(token)) depth -= 1;
    if (before === "," || OPEN.has(before) !== CLOSE.has(token)) out += `\n${"  ".repeat(depth)}`;
    out += token === ":" ? ": " : token;
    if (OPEN.has(token)) depth += 1;
    before = token;
  }
  return out;
}

/** The formats in which a payload can be displayed, with its text in each. */
export function formats(bytes) {
  const ways = { Text: () => new TextDecoder("utf-8", { fatal: true }).decode(bytes), Hex: () => [...bytes.slice(0, 4096)].map(byte => byte.toString(16).padStart(2, "0")).join(" ") };
  ways.JSON = () => indentJson(ways.Text());
  return Object.fromEntries(Object.entries(ways).flatMap(([way, read]) => { try { return [[way, read()]]; } catch { return []; } }));
}

/** A longer text would make the page unresponsive. */
const MAX_SHOWN = 100000;

/** A payload or a result. */
export function Content({ title, base64 }) {
  const [shown, setShown] = useState("");
  const [isRevealed, setRevealed] = useState(false);
  const [length, texts, hasMask] = useMemo(() => {
    const bytes = bytesOf(base64);
    const text = new TextDecoder().decode(bytes);
    const masked = mask(text);
    return [bytes.length, formats(isRevealed || masked === text ? bytes : new TextEncoder().encode(masked)), masked !== text];
  }, [base64, isRevealed]);
  const way = shown in texts ? shown : "JSON" in texts ? "JSON" : Object.keys(texts)[0];
  return html`<h3>${title}, ${count(length)} bytes</h3>${length > 0 && html`
    <div class="row" role="group" aria-label="Show as">${Object.keys(texts).map(name => html`<button type="button" aria-pressed=${name === way} onClick=${() => setShown(name)}>${name}</button>`)}
      ${hasMask && html`<button type="button" aria-pressed=${isRevealed} onClick=${() => setRevealed(!isRevealed)}>Reveal masked fields</button>`}</div><pre tabindex="0">${texts[way].slice(0, MAX_SHOWN)}</pre>
    ${texts[way].length > MAX_SHOWN && html`<p class="soft">Truncated. To see all of it, use corndogs task get.</p>`}`}`;
}

/** The exception behind a task's last error, if its worker reported one. */
export function StackTrace({ details: { errorType, location: frame, stackTrace } = {} }) {
  return (errorType || stackTrace) && html`<h3>${errorType || "Error"}${frame && ` at ${frame}`}</h3>${stackTrace && html`<pre tabindex="0">${stackTrace}</pre>`}`;
}

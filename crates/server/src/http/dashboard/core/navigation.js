// Routing. Pages in the browser's history keep their rows, form input and scroll position.
import { render, useState } from "../vendor/preact-htm.js";
import { live } from "./api.js";
import { html } from "./html.js";

const MAX_CACHED = 20;
/** Cached pages by history entry, with the most recently left one last. */
const cachedPages = new Map();
let at;

history.scrollRestoration = "manual";

/** Decodes a name from the URL. A manually typed one may contain a literal percent sign. */
function decoded(name) {
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

/** Parses a URL such as `#/queue/mail?step=60` into page, name and query, and creates the page's element. */
function createPage(id) {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const [page, ...name] = path.split("/");
  const main = Object.assign(document.createElement("main"), { tabIndex: -1 });
  return { id, hash: location.hash, main, page, name: decoded(name.join("/")), query: Object.fromEntries(new URLSearchParams(query)) };
}

function leave(place) {
  for (const dialog of place.main.querySelectorAll("dialog[open]")) dialog.close();
  Object.assign(place, { top: scrollY, focused: document.activeElement });
  cachedPages.set(place.id, place);
  const [oldest] = cachedPages.values();
  if (cachedPages.size <= MAX_CACHED) return;
  cachedPages.delete(oldest.id);
  render(null, oldest.main);
}

/** Returns the focus to the field in which the user pressed Enter. On a touch screen, the keyboard would then cover the results. */
function refocus(main, name) {
  if (!name || document.activeElement !== main || matchMedia("(pointer: coarse)").matches) return;
  const field = main.querySelector(`input[name="${CSS.escape(name)}"]`);
  field?.focus({ preventScroll: true });
  if (field?.selectionStart != null) field.selectionStart = field.value.length;
}

/** Focuses the top of a new page, so that screen readers announce it. Submitting a form keeps the scroll position and the focus. */
function begin({ main, page, name }, before) {
  const isSame = page === before.page && name === before.name && before.focused.closest("form");
  main.focus({ preventScroll: true });
  if (isSame) {
    requestAnimationFrame(() => refocus(main, before.focused.name));
    // Until its rows load, the page would be too short for that position.
    main.style.minHeight = `${before.height}px`;
    live.addEventListener("answer", () => requestAnimationFrame(() => { main.style.minHeight = ""; }), { once: true });
  }
  scrollTo(0, isSame ? before.top : 0);
}

/** Shows the page for the current URL, and returns it. */
export function navigate() {
  // A link to the current page keeps that page.
  const id = history.state?.place ?? (at?.hash === location.hash ? at.id : `${performance.timeOrigin + performance.now()}`);
  history.replaceState({ place: id }, "");
  if (id === at?.id) return at;
  const before = at;
  at = cachedPages.get(id) ?? createPage(id);
  cachedPages.delete(id);
  if (!before) {
    document.body.append(at.main);
    return at;
  }
  before.height = before.main.offsetHeight;
  leave(before);
  before.main.replaceWith(at.main);
  if (at.top === undefined) begin(at, before);
  else {
    at.focused.focus({ preventScroll: true });
    scrollTo(0, at.top);
    at.main.dispatchEvent(new Event("shown"));
  }
  return at;
}

/** Pagination: returns the current page token, and functions that render the buttons and show the first page. */
export function usePages() {
  const [tokens, setTokens] = useState([""]);
  const go = tokens => { setTokens(tokens); scrollTo(0, 0); };
  return [tokens.at(-1), next => html`<div class="row">${tokens.length > 1 && html`<button type="button" onClick=${() => go(tokens.slice(0, -1))}>Previous page</button>`}
    ${next && html`<button type="button" onClick=${() => go([...tokens, next])}>Next page</button>`}</div>`,
  () => setTokens([""])];
}

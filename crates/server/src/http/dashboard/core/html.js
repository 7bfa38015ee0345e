// The template tag for all pages. It keeps user-defined text from reordering the text around it.
import { h, html as template } from "../vendor/preact-htm.js";

const RTL_LETTER = "[\\u0590-\\u08ff\\ufb1d-\\ufdff\\ufe70-\\ufefc\\u{10800}-\\u{10fff}\\u{1e800}-\\u{1efff}]";
/** A right-to-left phrase. It ends at punctuation, which may belong to the sentence that quotes it. */
const RTL_PHRASE = new RegExp(`(${RTL_LETTER}(?:[ \\d\\u200c-]*${RTL_LETTER})*)`, "u");

/** Replaces bidirectional control characters with their code points, as in `\u202e`. */
export const escapeControls = text => text.replace(/\p{Bidi_Control}/gu, control => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Templates nest, so this avoids visiting an element once for each of its ancestors. */
const isolated = new WeakSet();

/** Changes only displayed text. Attributes keep their values, because links and forms must send names back unchanged. */
function isolate(node) {
  if (Array.isArray(node)) return node.map(isolate);
  if (typeof node === "string") {
    const pieces = escapeControls(node).split(RTL_PHRASE);
    return pieces.length === 1 ? pieces[0] : pieces.map((piece, at) => (at % 2 ? h("bdi", null, piece) : piece));
  }
  if (node?.props?.children && node.type !== "bdi" && !isolated.has(node)) {
    isolated.add(node);
    node.props.children = isolate(node.props.children);
  }
  return node;
}

export const html = (strings, ...values) => isolate(template(strings, ...values));

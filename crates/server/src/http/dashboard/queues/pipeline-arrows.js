// The arrows of the pipeline picture. They are items of the same CSS grid as the stages, so nothing has to be measured.
import { number } from "../core/format.js";
import { html } from "../core/html.js";

/** More parallel arrows on one side would be unreadable. Each box also lists its routes as text. */
const MAX_TRACKS = 5;

/** @typedef {{ from: number, to: number, count: number }} Route */

/** @type {(route: Route) => number} */
const length = ({ from, to }) => Math.abs(to - from);

/** @type {(a: Route, b: Route) => boolean} */
const overlap = (a, b) => Math.min(a.from, a.to) < Math.max(b.from, b.to) && Math.min(b.from, b.to) < Math.max(a.from, a.to);

/**
 * Overlapping arrows may share a track if they have the same source or the same destination, which is unambiguous.
 * @type {(track: Route[], route: Route) => boolean}
 */
const fits = (track, route) =>
  track.every(other => !overlap(other, route)) ||
  track.every(other => other.from === route.from) ||
  track.every(other => other.to === route.to);

/**
 * Distributes the arrows of one side over parallel tracks, with the shortest nearest to the stages.
 * @param {Route[]} routes
 */
function assignTracks(routes) {
  /** @type {Route[][]} */
  const tracks = [];
  for (const route of routes.toSorted((a, b) => length(a) - length(b))) {
    const track = tracks.find(track => fits(track, route));
    if (track) track.push(route);
    else tracks.push([route]);
  }
  return tracks.slice(0, MAX_TRACKS);
}

/** @param {{ route: Route, kind: "next" | "skip" | "loop", track?: number }} props */
function Arrow({ route: { from, to, count }, kind, track = 0 }) {
  const gridRow = `${Math.min(from, to) + 1} / ${Math.max(from, to) + 1}`;
  return html`<div class=${`arrow ${kind} ${count ? "" : "unused"}`} style=${{ gridRow, "--tracks": `${track + 1}` }} />`;
}

/** @param {{ stages: import("./pipeline-types.js").Stage[] }} props */
export function Arrows({ stages }) {
  const routes = stages.flatMap(({ routes = [] }, from) =>
    routes.map(route => ({ from, to: number(route.stage), count: number(route.count) })),
  );
  /** @type {(kind: string, isOfKind: (route: Route) => boolean) => unknown} */
  const beside = (kind, isOfKind) =>
    assignTracks(routes.filter(isOfKind)).map((routes, track) =>
      routes.map(route => html`<${Arrow} ...${{ route, kind, track }} />`),
    );
  return [
    routes.filter(({ from, to }) => to === from + 1).map(route => html`<${Arrow} route=${route} kind="next" />`),
    beside("skip", ({ from, to }) => to > from + 1),
    beside("loop", ({ from, to }) => to < from),
  ];
}

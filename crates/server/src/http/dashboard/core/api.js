// The client for the public HTTP/JSON API, and polling.
import { createContext, useCallback, useContext, useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { SIGNED_OUT, explainLockout, isSignInDemand } from "./access.js";
import { token } from "./token.js";

const SERVICES = [
  ["corndogs.cluster.v1alpha1.ClusterService", ["Status", "Change", "Backup", "Audit", "WhoAmI", "NoteBackup", "Mark"]],
  ["corndogs.v1alpha1.ScheduleService", ["PutSchedule", "GetSchedule", "ListSchedules", "DeleteSchedule", "RunSchedule"]],
  ["corndogs.v1alpha1.FrameworkService", ["FindTasks"]],
];
const REFRESH_MS = 2000;
/** A partitioned node does not even reject connections, so it counts as unreachable after this timeout. */
const TIMEOUT_MS = 20000;

/** A failed call. `code` is the gRPC status in lower case, `offline` if there was no response, or `SIGNED_OUT`. */
export class ApiError extends Error {
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** Whether oauth2-proxy forwards the calls. It holds them while it waits for the identity provider. */
let hasSignInProxy = false;

/** Fetches a successful response, or throws an ApiError. A proxy's redirect to its sign-in page is not followed. */
export async function send(path, options = {}) {
  // With this header, sign-in proxies respond with 401 instead of starting a sign-in that would disturb one in another tab.
  const headers = { accept: "application/json", ...options.headers };
  const response = await fetch(path, { ...options, headers, redirect: "manual" }).catch(() => {
    throw new ApiError("offline", "this node is not responding");
  });
  hasSignInProxy ||= response.headers.has("gap-auth");
  if (response.ok) return response;
  const { code, message } = (await response.json().catch(() => null)) ?? {};
  if (typeof code === "string") throw new ApiError(code, message);
  if (isSignInDemand(response)) throw new ApiError(SIGNED_OUT, "a proxy rejected the request; you may need to sign in again");
  throw new ApiError("unknown", `the server responded with HTTP status ${response.status}`);
}

function post(method, type, body) {
  const [service] = SERVICES.find(([, methods]) => methods.includes(method)) ?? ["corndogs.v1alpha1.CorndogsService"];
  const headers = { "content-type": type };
  if (token()) headers.authorization = `Bearer ${token()}`;
  return send(`${service}/${method}`, { method: "POST", headers, body }).catch(error => {
    // WhoAmI decides whether access has ended, because a firewall may reject a single call.
    if (method !== "WhoAmI" && explainLockout(error, Boolean(token()))) live.dispatchEvent(new Event("stranger"));
    throw error;
  });
}

/** Makes a call and returns its response. Unset fields are omitted, and 64-bit numbers are strings. */
export const call = async (method, request = {}) => (await post(method, "application/json", JSON.stringify(request))).json();

/** The flag of the frame that ends a stream. */
const END = 2;

/** Splits a stream into frames, and emits the bytes in the first field of each message. */
const frameContents = () => {
  let rest = new Uint8Array();
  return new TransformStream({
    transform(piece, to) {
      const bytes = new Uint8Array(rest.length + piece.length);
      bytes.set(rest);
      bytes.set(piece, rest.length);
      let at = 0;
      while (bytes.length - at >= 5) {
        const end = at + 5 + new DataView(bytes.buffer, at + 1).getUint32(0);
        if (bytes.length < end) break;
        const message = bytes.subarray(at + 5, end);
        if (bytes[at] === END) {
          const { error } = JSON.parse(new TextDecoder().decode(message));
          if (error) to.error(new ApiError(error.code, error.message));
          else to.terminate();
          return;
        }
        // Skip the field's tag and its varint length.
        to.enqueue(message.subarray(message.findIndex((byte, place) => place > 0 && byte < 128) + 1));
        at = end;
      }
      rest = bytes.subarray(at);
    },
    flush: to => to.error(new ApiError("offline", "the connection was interrupted")),
  });
};

export function saveFile(blob, name) {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(blob), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}

/** Downloads a backup, and records it in the cluster. */
export async function downloadBackup() {
  const began = performance.now();
  // The request is one frame without fields.
  const response = await post("Backup", "application/connect+proto", new Uint8Array(5));
  const file = await new Response(response.body.pipeThrough(frameContents())).blob();
  const name = `corndogs-${new Date().toISOString().replace(/[-:]|\..*(?=Z)/g, "")}.backup`;
  saveFile(file, name);
  await call("NoteBackup", { ageMs: Math.ceil(performance.now() - began), bytes: file.size, place: `${name}, downloaded in a browser` });
}

/** For each displayed response, when it arrived and why its refresh failed; and whether refreshing is paused, or access has ended. */
export const live = Object.assign(new EventTarget(), { answers: new Map(), isPaused: false, isLockedOut: false });
/** Data that is polled this rarely is not live data, and does not affect the page's "Updated" time. */
export const SLOW_POLL_MS = 60000;

export function pause(isPaused) {
  live.isPaused = isPaused;
  live.dispatchEvent(new Event("change"));
}

/** The element of the enclosing page, and the user's permissions. */
export const PageContext = createContext({ main: document.body, may: () => false });

const timeout = () => new Promise((_, refuse) => { setTimeout(() => refuse(new ApiError("offline", `this node ${hasSignInProxy ? "or the identity provider " : ""}is not responding`)), TIMEOUT_MS); });

/**
 * Polls while the page is visible and refreshing is not paused. `of` identifies the query that a response belongs to. If a refresh of live
 * data fails, the last response is kept and `error` stays unset: the layout then shows a warning with the age of the data.
 * With `loadsHidden`, the first call is also made in a background tab.
 * @template T
 * @param {() => Promise<T>} ask
 * @param {unknown[]} keys
 * @param {number} [everyMs]
 * @param {{ loadsHidden?: boolean }} [options]
 * @returns {{ data?: T, error?: ApiError, of?: string, again: () => void }}
 */
export function usePolled(ask, keys, everyMs = REFRESH_MS, { loadsHidden } = {}) {
  const { main } = useContext(PageContext);
  const [state, setState] = useState({});
  const newest = useRef(ask);
  newest.current = ask;
  // The query of the last response, and when that response arrived.
  const last = useRef({});
  const [turn, setTurn] = useState(0);
  useEffect(() => {
    let timer, isOver = false, isFirst = true;
    // The durations of the last three responses.
    let recentMs = [0, 0, 0];
    const [asked, isLiveData] = [JSON.stringify(keys), everyMs < SLOW_POLL_MS];
    const of = `${turn} ${asked}`;
    const fail = error => {
      const isUnauthenticated = error.code === "unauthenticated" && !explainLockout(error, Boolean(token()));
      // Each unauthenticated call adds an audit record, so stop polling, except to check whether a previously valid token works again.
      isOver = isUnauthenticated && (isLiveData || !last.current.at);
      last.current.error = error;
      if (isUnauthenticated && isLiveData) live.dispatchEvent(new Event("stranger"));
      setState(before => {
        const data = before.asked === asked ? before.data : undefined;
        return { data, asked, of, error: data && isLiveData && !isUnauthenticated ? undefined : error };
      });
    };
    const poll = async () => {
      clearTimeout(timer);
      if (document.hidden && !(loadsHidden && isFirst)) return;
      if (isOver || !main.isConnected || (live.isPaused && !isFirst)) return;
      // Only WhoAmI polls outside of a page.
      if (live.isLockedOut && main !== document.body) return;
      isFirst = false;
      const began = performance.now();
      let pause = everyMs;
      try {
        const data = await Promise.race([newest.current(), timeout()]);
        if (isOver) return;
        // Throttle expensive queries to 2% of a core. The fastest recent response counts, so that one slow response does not freeze the page.
        recentMs = [...recentMs.slice(1), performance.now() - began];
        pause = Math.max(everyMs, 50 * Math.min(...recentMs));
        setState({ data, asked, of });
        last.current = { main, asked, at: Date.now() };
        if (isLiveData) live.answers.set(newest, last.current);
      } catch (error) {
        if (!isOver) fail(error);
        if (error.code === "offline") pause = REFRESH_MS;
      }
      live.dispatchEvent(new Event("answer"));
      if (!isOver) timer = setTimeout(poll, pause);
    };
    if (isLiveData && last.current.asked === asked) live.answers.set(newest, last.current);
    poll();
    document.addEventListener("visibilitychange", poll);
    live.addEventListener("change", poll);
    main.addEventListener("shown", poll);
    return () => {
      isOver = true;
      clearTimeout(timer);
      live.answers.delete(newest);
      main.removeEventListener("shown", poll);
      live.removeEventListener("change", poll);
      document.removeEventListener("visibilitychange", poll);
    };
  }, [...keys, turn]);
  return { ...state, again: useCallback(() => setTurn(turn => turn + 1), []) };
}

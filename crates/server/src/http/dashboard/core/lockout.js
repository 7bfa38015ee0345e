// The banner that reports why access has ended, and signing in again through a proxy.
import { useEffect } from "../vendor/preact-htm.js";
import { SIGNED_OUT, explainLockout } from "./access.js";
import { SLOW_POLL_MS, live } from "./api.js";
import { clock } from "./format.js";
import { html } from "./html.js";
import { signOut, token } from "./token.js";

const RETURN_TO = `corndogs.return-to ${location.pathname}`;
const FIRST_RETRY_MS = 2000;
const PROBE_TIMEOUT_MS = 3000;

// Browsers don't send the URL's fragment, so most proxies return to the dashboard without it.
const savedHash = sessionStorage.getItem(RETURN_TO);
sessionStorage.removeItem(RETURN_TO);
if (savedHash && !location.hash) history.replaceState(null, "", savedHash);

/** A reload makes any proxy start a sign-in, unless its session outlasts the JWT. oauth2-proxy can replace such a session. */
async function signInThroughProxy() {
  sessionStorage.setItem(RETURN_TO, location.hash);
  const probe = fetch("/oauth2/auth", { redirect: "manual", signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
  const response = await probe.catch(() => undefined);
  if (response?.status !== 202) return location.reload();
  location.assign(`/oauth2/start?rd=${encodeURIComponent(location.pathname + location.search)}`);
}

/**
 * Returns why access has ended, if it has. The pages then stop polling, and only WhoAmI is retried, with exponential backoff.
 * @param {{ error?: import("./access.js").Failure, again: () => void }} whoAmI
 */
export function useLockout({ error, again }) {
  const lockout = explainLockout(error, Boolean(token()));
  const isLockedOut = Boolean(lockout);
  useEffect(() => {
    if (!isLockedOut) return undefined;
    let timer = 0;
    const retryAfter = (/** @type {number} */ delayMs) => {
      timer = setTimeout(() => {
        again();
        if (2 * delayMs < SLOW_POLL_MS) retryAfter(2 * delayMs);
      }, delayMs);
    };
    live.isLockedOut = true;
    retryAfter(FIRST_RETRY_MS);
    return () => {
      clearTimeout(timer);
      live.isLockedOut = false;
      live.dispatchEvent(new Event("change"));
    };
  }, [isLockedOut]);
  return lockout && { ...lockout, signIn: token() && error?.code !== SIGNED_OUT ? signOut : signInThroughProxy };
}

/** @param {{ lockout: NonNullable<ReturnType<typeof useLockout>>, since: number }} props `since` is infinite without data. */
export function LockoutBanner({ lockout: { title, advice, canSignIn, signIn }, since }) {
  return html`<div class="bar" role="alert">
    <p><b>${title}</b> ${advice}</p>
    ${Number.isFinite(since) && html`<p>The data shown is from ${clock(since)} and may be out of date.</p>`}
    ${canSignIn && html`<p><button type="button" class="primary" onClick=${signIn}>Sign in again</button></p>`}
  </div>`;
}

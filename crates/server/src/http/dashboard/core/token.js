// The access token. It is kept until the tab closes; tabs of the same browser share it, and sign out together.

const TOKEN = "corndogs.token";
/** How long a new tab waits for another tab's token before it calls the server. */
const WAIT_MS = 100;

// Behind a proxy, several servers may have the same host.
const tabs = new BroadcastChannel(`corndogs ${location.pathname}`);
/** Whether the server has accepted this tab's token. Unverified tokens are never shared. */
let isAccepted = false;
const listeners = new Set();

/** This tab's token, or an empty string. */
export const token = () => sessionStorage.getItem(TOKEN) ?? "";
/** Stores a token. Pasted text may have surrounding quotes and invisible characters. */
export const signIn = text => sessionStorage.setItem(TOKEN, text.replace(/[^ -~]/g, "").trim().replace(/^(["'])(.*)\1$/, "$2"));

function forget() {
  sessionStorage.removeItem(TOKEN);
  // Reloading also discards all data that the pages hold in memory.
  location.reload();
}

export function signOut() {
  tabs.postMessage({ isOver: true });
  forget();
}

/** Records whether the server has accepted this tab's token, and if so shares it with tabs that are waiting for one. */
export function setAccepted(is) {
  if (is && !isAccepted && token()) tabs.postMessage({ token: token() });
  isAccepted = is;
}

tabs.onmessage = ({ data }) => {
  if (data.isAsked && isAccepted && token()) tabs.postMessage({ token: token() });
  if (data.isOver && token()) forget();
  if (!data.token || isAccepted) return;
  signIn(data.token);
  for (const tell of listeners) tell();
};

/** Registers a callback for when another tab shares its token. Returns a function that unregisters it. */
export const onTokenShared = tell => { listeners.add(tell); return () => listeners.delete(tell); };

/** Resolves once this tab has a token, or no other tab has offered one. */
export const tokenReady = token() ? Promise.resolve() : new Promise(done => {
  onTokenShared(done);
  setTimeout(done, WAIT_MS);
  tabs.postMessage({ isAsked: true });
});

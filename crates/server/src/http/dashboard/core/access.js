// Recognizes the errors that end a user's access as a whole, whether a sign-in proxy or the server reports them.

/** The error code of a call that a proxy has rejected or redirected. It is not a gRPC status. */
export const SIGNED_OUT = "signed_out";

/**
 * @typedef {{ code?: string, message: string }} Failure
 * @typedef {{ title: string, advice: string, canSignIn: boolean }} Lockout
 */

/**
 * Whether an error response without a gRPC status is a proxy's demand to sign in.
 * @param {Response} response
 */
export const isSignInDemand = ({ type, status }) => type === "opaqueredirect" || status === 401 || status === 403;

/**
 * Explains an error that affects every call. An error that a token would resolve is left to the token form.
 * @param {Failure | undefined} error
 * @param {boolean} hasToken whether the user has entered a token
 * @returns {Lockout | undefined}
 */
export function explainLockout(error, hasToken) {
  const { code, message = "" } = error ?? {};
  if (code === SIGNED_OUT) {
    const advice = "It has expired or was revoked, or the proxy cannot reach the identity provider to renew it.";
    return { title: "Your session has ended.", advice, canSignIn: true };
  }
  if (code === "unauthenticated" && message.startsWith("invalid JWT") && !hasToken) {
    const title = message.endsWith("expired") ? "Your sign-in has expired." : "Your sign-in was rejected.";
    return { title, advice: `The server reports: ${message}.`, canSignIn: true };
  }
  if (code === "permission_denied" && message.startsWith("permission denied: no caller in the access file")) {
    const advice = `The server reports: ${message}. Ask an administrator for access, then sign in again.`;
    return { title: "Your account has no access.", advice, canSignIn: true };
  }
  if (code === "unavailable" && message.startsWith("the signing keys of the JWT issuer")) {
    const advice = `The server reports: ${message}. This page retries automatically.`;
    return { title: "This node cannot verify your sign-in.", advice, canSignIn: false };
  }
  return undefined;
}

/** Test helpers for any test runner: run tasks inline, or against a real server. */

export { inPlace } from "./in-place.js";
export type { InPlaceOptions } from "./inline-steps.js";
export { type ServerOptions, startServer, type TestServer, withServer } from "./server.js";

/** Test helpers for any test runner: run tasks inline, or against a real server. */

export { type InPlaceInput, type InPlaceOptions, inPlace } from "./in-place.js";
export { type ServerOptions, startServer, type TestServer, withServer } from "./server.js";

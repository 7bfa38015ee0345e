/** For tests, with any runner: tasks run in place, or with a real server. */

export { inPlace } from "./in-place.js";
export { type ServerOptions, startServer, type TestServer, withServer } from "./server.js";

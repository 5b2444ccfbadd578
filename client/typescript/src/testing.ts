/** Helpers for an application's tests. */

export { startWeir, type TestServer } from "./test-server.js";

/** Helpers for an application's tests. */

export { startWeir, type TestServer, type TestServerOptions } from "./test-server.js";
export { makeInput, makeJob, type MakeJobOptions, type RecordingJob } from "./make-job.js";

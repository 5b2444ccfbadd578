/** Job queues on Weir. Start with {@link Queue}. */

export type { JobOptions, NewJob, ScheduleOptions } from "./entry.js";
export { QueueError, ServerError, UnavailableError } from "./errors.js";
export { Fatal, type Handler, type Job, RetryAfter } from "./job.js";
export type { Logger } from "./log.js";
export type { WorkerOptions } from "./options.js";
export { Queue, type QueueOptions, run } from "./queue.js";
export type { RunOptions } from "./runner.js";
export type { Counts } from "./stream.js";
export type { Duration, Rate } from "./units.js";
export type { Summary } from "./results.js";

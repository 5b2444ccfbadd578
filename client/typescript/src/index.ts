/** Job queues on Weir. Start with {@link Queue}. */

export { isChildProcess } from "./child.js";
export type { DeadJob, DeadJobOptions } from "./dead-jobs.js";
export type { JobOptions, NewJob, ScheduleOptions } from "./entry.js";
export { QueueError, ServerError, UnavailableError } from "./errors.js";
export type { JobHandle } from "./handle.js";
export type { Middleware } from "./hooks.js";
export { type BatchHandler, Fatal, type Handler, type Job, RetryAfter, type RunningJob } from "./job.js";
export type { Json } from "./json-type.js";
export type { JobInfo, JobState, Schedule } from "./listing.js";
export type { Logger } from "./log.js";
export type { ChangeOptions, ListOptions, PauseOptions } from "./management.js";
export type { BatchOptions, WorkerOptions } from "./options.js";
export { Queue, type QueueOptions, run } from "./queue.js";
export type { RunOptions } from "./runner.js";
export { JobFailed, JobNotFound, type JobStatus, type RecordState, TimeoutError } from "./status.js";
export type { Counts } from "./stream.js";
export type { NewSubmission, SubmitOptions } from "./submission.js";
export type { DefinedTasks, Task, TaskOptions, Tasks } from "./tasks.js";
export type { Duration, Rate, Size } from "./units.js";
export type { Summary } from "./results.js";

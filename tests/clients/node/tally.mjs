// The output of the load programs, which ops/bench/workers/programs.py describes.
import { writeSync } from "node:fs";

const REPORT_INTERVAL_MS = 2;
let unreported = 0;
let reportAt = 0;

export const DATA = { body: "x".repeat(89) };
export const BULK_JOBS = 1000;

export function count(jobs) {
  unreported += jobs;
  const now = performance.now();
  if (now < reportAt) return;
  writeSync(1, ".".repeat(unreported));
  unreported = 0;
  reportAt = now + REPORT_INTERVAL_MS;
}

/** Calls `action` forever in each of `concurrency` loops, and counts `jobs` per call. */
export function repeat(concurrency, jobs, action) {
  return Promise.all(Array.from({ length: concurrency }, async () => {
    for (;;) {
      await action();
      count(jobs);
    }
  }));
}

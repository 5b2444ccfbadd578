/** Sends the progress of running jobs. It is separate from the renewals, so a slow or refused note costs no lease. */

import { setTimeout as sleep } from "node:timers/promises";
import { ServerError } from "./errors.js";
import type { Holdings } from "./holdings.js";

const REPORT_MS = 250;

export async function reportProgress(jobs: Holdings): Promise<void> {
  await jobs.busy();
  await sleep(REPORT_MS, undefined, { ref: false });
  const changes = [...jobs.held]
    .filter((attempt) => !attempt.result && attempt.notes.progress !== attempt.reportedProgress)
    .map((attempt) => ({ attempt, progress: attempt.notes.progress ?? "null" }));
  if (changes.length === 0) return;
  const replies = await jobs.send(
    ...changes.map(({ attempt, progress }) => jobs.xsettle(["RENEW", "NOTE", "progress", progress], [attempt])),
  );
  for (const [index, { attempt, progress }] of changes.entries()) {
    const reply = replies[index];
    if (!(reply instanceof ServerError && reply.code === "OOM")) attempt.reportedProgress = progress;
  }
}

// Graphile Worker as a load program of ops/bench/workers/programs.py: load.mjs URL CONCURRENCY ROLE
import { Logger, makeWorkerUtils, run, runMigrations } from "graphile-worker";
import { BULK_JOBS, count, DATA, repeat } from "../node/tally.mjs";

const [connectionString, slots, role] = process.argv.slice(2);
const concurrentJobs = Number(slots);
// The settings behind the best figures of https://worker.graphile.org/docs/performance.
const tuning = { maxPoolSize: 25, localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
const logger = new Logger(() => (level, message) => level === "debug" || console.error(message));
const preset = { worker: { connectionString, concurrentJobs, logger, ...tuning } };

if (role === "migrate") {
  await runMigrations({ preset });
} else if (role === "bulk") {
  const utils = await makeWorkerUtils({ preset });
  await repeat(concurrentJobs, BULK_JOBS, () => utils.addJobs(Array(BULK_JOBS).fill({ identifier: "load", payload: DATA })));
} else {
  const runner = await run({ preset, taskList: { load: async () => count(1) } });
  await runner.promise;
}

/** Packs the results of attempts into the commands of one pipeline. */

import type { Attempt } from "./attempt.js";
import { BYTES_MAX } from "./entry.js";
import type { Holdings } from "./holdings.js";
import { DONE, type Result, UNSTARTED } from "./result.js";
import type { Argument, Command } from "./socket.js";

const PIPELINE_COMMANDS_MAX = 1000;
const BATCH_RESULTS_MAX = 1000;
const BATCH_BYTES_MAX = 256 << 10;

export interface Settlement {
  /** "plain" stores no notes, and "results" only each job's result. "notes" has one attempt. */
  kind: "plain" | "results" | "notes" | "commit";
  attempts: Attempt[];
  result: Result;
  commands: Command[];
}

/** The successes of the same kind share a command, and so do equal results without notes. */
type Sharing = Result | "results" | "commits" | "commits with results" | undefined;

interface Bundle {
  sharing: Sharing;
  attempts: Attempt[];
  bytes: number;
  position: number;
}

/** Leaves out the attempts that are not ready, or do not fit. A follower comes after its predecessor. */
export function planSettlements(jobs: Holdings, candidates: Iterable<Attempt>): Settlement[] {
  const bundles: Bundle[] = [];
  const open = new Map<Sharing, Bundle>();
  const positions = new Map<Attempt, number>();
  let count = 0;
  let size = 0;
  for (const attempt of candidates) {
    if (count >= PIPELINE_COMMANDS_MAX || size >= BYTES_MAX) break;
    const { result, predecessor, notes } = attempt;
    if (!result || attempt.isSettling || attempt.isCommitPostponed) continue;
    if (isAwaited(jobs, attempt) || (attempt.awaited && isAwaited(jobs, attempt.awaited))) continue;
    const earliest = predecessor && result !== UNSTARTED ? positions.get(predecessor) : 0;
    if (earliest === undefined) continue;
    const sharing = sharingOf(jobs, attempt);
    const bytes = (attempt.hasCommit ? attempt.writtenBytes : 0) + bytesOf(notes.result) + bytesOf(notes.progress);
    let bundle = sharing && open.get(sharing);
    if (!bundle || bundle.position < earliest || !hasRoom(bundle, bytes)) {
      bundle = { sharing, attempts: [], bytes: 0, position: bundles.length };
      bundles.push(bundle);
      open.set(sharing, bundle);
      count += attempt.hasCommit ? 3 : 1;
    }
    bundle.attempts.push(attempt);
    bundle.bytes += bytes;
    if (attempt.follower) positions.set(attempt, bundle.position);
    if (attempt.hasCommit) count += attempt.writes.length;
    size += bytes;
  }
  return bundles.map((bundle) => settleBundle(jobs, bundle));
}

const bytesOf = (note: string | undefined): number => (note ? Buffer.byteLength(note) : 0);

function hasRoom(bundle: Bundle, bytes: number): boolean {
  return bundle.attempts.length < BATCH_RESULTS_MAX && bundle.bytes + bytes <= BATCH_BYTES_MAX;
}

/** Whether results must wait for the attempt's handler. */
function isAwaited(jobs: Holdings, attempt: Attempt): boolean {
  return jobs.running.has(attempt) && (!attempt.result || performance.now() < attempt.settleAt);
}

function sharingOf({ settlesBehind, definition }: Holdings, attempt: Attempt): Sharing {
  const { notes, hasCommit } = attempt;
  if (attempt.isPlainSuccess || (!hasCommit && attempt.noteArguments.length === 0)) return attempt.result;
  if (attempt.settlesAlone || notes.progress) return undefined;
  if (!hasCommit) return "results";
  if (!settlesBehind && !definition.batching) return undefined;
  return notes.result ? "commits with results" : "commits";
}

function settleBundle(jobs: Holdings, { sharing, attempts }: Bundle): Settlement {
  if (typeof sharing === "object") return settlePlain(jobs, attempts, sharing);
  const first = attempts[0]!;
  if (attempts.length === 1) return settleAlone(jobs, first, first.result!);
  if (sharing === "commits") return commit(jobs, attempts, ["DONE"]);
  const action = ["DONE", "EACHNOTE", "result", attempts.length, ...attempts.map(({ notes }) => notes.result!)];
  if (first.hasCommit) return commit(jobs, attempts, action);
  return { kind: "results", attempts, result: DONE, commands: [jobs.xsettle(action, attempts)] };
}

function settlePlain(jobs: Holdings, attempts: Attempt[], result: Result): Settlement {
  return { kind: "plain", attempts, result, commands: [jobs.xsettle(argumentsOf(result), attempts)] };
}

export function settleAlone(jobs: Holdings, attempt: Attempt, result: Result): Settlement {
  const attempts = [attempt];
  const action = [...argumentsOf(result), ...attempt.noteArguments];
  if (!attempt.hasCommit) return { kind: "notes", attempts, result, commands: [jobs.xsettle(action, attempts)] };
  return commit(jobs, attempts, action);
}

function commit(jobs: Holdings, attempts: Attempt[], action: Argument[]): Settlement {
  const guard = jobs.xsettle(["GUARD", ...action], attempts);
  const writes = attempts.flatMap((attempt) => attempt.writes);
  return { kind: "commit", attempts, result: DONE, commands: [["MULTI"], guard, ...writes, ["EXEC"]] };
}

function argumentsOf({ action, delayMs, error, together = 1, attempts, task }: Result): Argument[] {
  return [
    action,
    ...(delayMs === undefined || task !== undefined ? [] : ["DELAY", delayMs]),
    ...(attempts === undefined ? [] : ["ATTEMPTS", attempts]),
    ...(task === undefined ? [] : ["TASK", task]),
    ...(together > 1 ? ["TOGETHER", together] : []),
    ...(error === undefined ? [] : ["ERROR", error]),
  ];
}

/** The inside of a child process. It loads the same program as its parent, whose call of `run` then leads here. */

import cluster from "node:cluster";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Worker as Thread } from "node:worker_threads";
import { Execution } from "./execution.js";
import {
  ASSIGNMENT_VARIABLE,
  assignmentOf,
  CLUSTER_VARIABLE,
  LIFELINE_FD,
  type Report,
  type Request,
} from "./messages.js";
import type { Definition } from "./options.js";
import { describe } from "./result.js";
import { shared } from "./shared.js";
import { SIGNALS } from "./signals.js";
import { flushSpans } from "./tracing.js";

const PROGRESS_WINDOW_MS = 100;
const PROGRESS_PER_WINDOW_MAX = 10;
const NESTED_CLUSTER = "the child calls cluster.fork(); test for `cluster.isPrimary && !isChildProcess`";

// This runs in a thread, because a handler may block the event loop. It is text so that it survives bundlers.
const WATCH_PARENT = `
  const die = () => process.kill(process.platform === "win32" ? process.pid : -process.pid, "SIGKILL");
  new (require("node:net").Socket)({ fd: ${LIFELINE_FD} }).on("error", die).on("close", die).resume();
  require("node:worker_threads").parentPort.postMessage("watching");`;

if (process.env[ASSIGNMENT_VARIABLE] && process.send) becomeChild();

/** Whether this process only runs handlers for a worker with `processes`. It should not listen on a port, for example. */
export const isChildProcess: boolean = shared.assignment !== undefined;

function becomeChild(): void {
  shared.assignment = process.env[ASSIGNMENT_VARIABLE];
  delete process.env[ASSIGNMENT_VARIABLE];
  // A child counts as a primary. The processes that it forks would start children again, without end.
  if (process.env[CLUSTER_VARIABLE]) cluster.once("fork", () => void die(new Error(NESTED_CLUSTER)));
  delete process.env[CLUSTER_VARIABLE];
  const watcher = new Thread(WATCH_PARENT, { eval: true, execArgv: [], env: {} });
  shared.watchesParent = new Promise((resolve) => watcher.once("message", resolve)).then(() => watcher.unref());
  process.on("uncaughtExceptionMonitor", (error) => {
    if (process.listenerCount("uncaughtException") === 0) void report({ weir: "dying", error: describe(error) });
  });
}

/** Never resolves, because the code after `run` is meant for the parent. */
export function serveParent(): Promise<never> {
  const definition = [...shared.definitions].find((each) => assignmentOf(each) === shared.assignment);
  if (definition && !shared.isServing) {
    shared.isServing = true;
    serve(definition).catch(die);
  }
  return new Promise(() => undefined);
}

async function serve(definition: Definition): Promise<void> {
  const { hooks } = definition.origin;
  // A handler that blocks would hide a failed start of the watcher, and could then outlive the parent.
  await shared.watchesParent;
  await hooks.start();
  // A supervisor may signal all processes of a service, but the parent decides when its jobs end.
  for (const signal of SIGNALS) process.removeAllListeners(signal).on(signal, () => undefined);
  let current: Execution | undefined;
  process.on("message", (request: Request) => {
    if (request.weir === "run") {
      current = new Execution(definition, request.taken);
      current.isLast = request.isLast;
      current.span.resume({ ...current.fields, ...request.trace });
      execute(current).catch(die);
    } else if (request.weir === "cancel") {
      current?.controller.abort(new Error(request.reason));
    } else {
      hooks
        .stop()
        .then(flushSpans)
        .then(() => process.exit(0), die);
    }
  });
  // Node reports some errors of the program's start later, such as a port that the parent already uses.
  await nextTurn();
  await report({ weir: "ready" });
}

async function execute(execution: Execution): Promise<void> {
  await report({ weir: "started" });
  forwardProgress(execution);
  const result = (execution.result = await execution.run());
  // A rejection that the handler has left unhandled must crash the process during its own job.
  await nextTurn();
  const residentBytes = execution.definition.childBytesMax < Infinity ? process.memoryUsage.rss() : 0;
  const stopRequested = [...shared.definitions].some((each) => each.stopRequested);
  const { writes, notes } = execution;
  await report({ weir: "ended", result, writes, notes, residentBytes, stopRequested });
}

/** No timer runs while a handler computes, so values are sent at once unless there are too many. */
function forwardProgress(execution: Execution): void {
  let windowEndsAt = 0;
  let count = 0;
  let timer: NodeJS.Timeout | undefined;
  const send = (): void => {
    clearTimeout(timer);
    timer = undefined;
    if (!execution.result) void report({ weir: "progress", progress: execution.notes.progress });
  };
  execution.onProgress = () => {
    if (performance.now() >= windowEndsAt) {
      windowEndsAt = performance.now() + PROGRESS_WINDOW_MS;
      count = 0;
    }
    if (++count <= PROGRESS_PER_WINDOW_MAX) send();
    else timer ??= setTimeout(send, PROGRESS_WINDOW_MS);
  };
}

async function die(error: unknown): Promise<void> {
  await report({ weir: "dying", error: describe(error) });
  process.exit(1);
}

function report(message: Report): Promise<unknown> {
  return new Promise((resolve) => process.send?.(message, undefined, undefined, resolve));
}

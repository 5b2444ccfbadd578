/** Ends the process, whatever its handlers have left behind. */

import { spawn } from "node:child_process";
import { shared } from "./shared.js";

const EXIT_MS = 2000;
// Its input closes when the process exits.
const KILLER = `
  process.stdin.resume();
  setTimeout(() => {
    if (process.ppid !== ${process.pid}) return;
    console.error("weir-queue: killing the process, because a cancelled handler's call blocks Node's thread pool");
    process.kill(${process.pid}, "SIGKILL");
  }, ${EXIT_MS}).unref();`;

/** A cancelled handler or the program's own connections can keep the process alive. */
export function exitSoon(): void {
  setTimeout(() => process.exit(), EXIT_MS).unref();
}

/** Even `process.exit` and an uncaught error wait for the thread pool, after all JavaScript threads have stopped. */
export function limitExit(): void {
  if (shared.handlers > 0) process.off("exit", startKiller).on("exit", startKiller);
}

function startKiller(): void {
  if (shared.handlers === 0) return;
  const env = { ...process.env, NODE_OPTIONS: "" };
  spawn(process.execPath, ["--eval", KILLER], { env, stdio: ["pipe", "ignore", "inherit"] });
}

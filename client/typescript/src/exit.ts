/** Ends the command's process, whatever its handlers have left behind. */

import { spawn } from "node:child_process";
import { shared } from "./shared.js";

const EXIT_MS = 2000;
// Its input closes when the command exits.
const KILLER = `
  process.stdin.resume();
  setTimeout(() => {
    if (process.ppid !== ${process.pid}) return;
    console.error("weir-queue: killing the process, because a cancelled handler's call blocks Node's thread pool");
    process.kill(${process.pid}, "SIGKILL");
  }, ${EXIT_MS}).unref();`;

/** A cancelled handler or the program's own connections can keep the process alive. */
export function exitSoon(): void {
  setTimeout(() => exit(), EXIT_MS).unref();
}

export function exit(status?: number): never {
  // Even `process.exit` waits for the thread pool, after it has stopped all JavaScript threads.
  if (shared.handlers > 0) {
    const env = { ...process.env, NODE_OPTIONS: "" };
    process.on("exit", () =>
      spawn(process.execPath, ["--eval", KILLER], { env, stdio: ["pipe", "ignore", "inherit"] }),
    );
  }
  process.exit(status ?? process.exitCode);
}

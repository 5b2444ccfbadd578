/** One child process, as its parent sees it. */

import { type ChildProcess, fork } from "node:child_process";
import cluster from "node:cluster";
import { QueueError } from "./errors.js";
import { ASSIGNMENT_VARIABLE, CLUSTER_VARIABLE, type Report, type Request } from "./messages.js";

/** The program's arguments may be relative to this, and it may change its directory later. */
const DIRECTORY = process.cwd();
/** A program may consume its arguments, as with `process.argv.splice(2)`. */
const ARGUMENTS = [...process.argv];
const HAS_PROCESS_GROUPS = process.platform !== "win32";

export class Child {
  /** How the process has ended, such as "exited with status 1". */
  ending: string | undefined;
  hasStartedJob = false;
  readonly ended: Promise<void>;
  readonly #process: ChildProcess;
  readonly #reports: Report[] = [];
  #error = "";
  #wake: (() => void) | undefined;
  #killTimer: NodeJS.Timeout | undefined;

  constructor(assignment: string) {
    const [, program, ...words] = ARGUMENTS;
    if (!program) throw new QueueError("processes needs a program in a file, because each child process loads it");
    this.#process = fork(program, words, {
      cwd: DIRECTORY,
      env: {
        ...process.env,
        [ASSIGNMENT_VARIABLE]: assignment,
        [CLUSTER_VARIABLE]: cluster.isWorker ? "1" : undefined,
      },
      stdio: ["ignore", "inherit", "inherit", "ipc", "pipe"],
      serialization: "advanced",
      // In its own process group, it misses the terminal's Ctrl-C, and can be killed along with its subprocesses.
      detached: HAS_PROCESS_GROUPS,
    });
    this.#process.on("message", (report: Report | null) => {
      if (report?.weir === "dying") this.#error = ` after ${report.error}`;
      else if (report?.weir) this.#reports.push(report);
      this.#wake?.();
    });
    this.#process.on("error", (error) => (this.#error ||= ` after ${String(error)}`));
    this.#process.on("exit", () => this.kill());
    this.ended = new Promise((resolve) => {
      this.#process.on("close", (status, signal) => {
        this.ending = (signal ? `was killed by ${signal}` : `exited with status ${status}`) + this.#error;
        clearTimeout(this.#killTimer);
        this.#wake?.();
        resolve();
      });
    });
  }

  /** If this fails, `receive` reports the end of the process. */
  send(request: Request): void {
    this.#process.send(request, (error) => error && this.kill());
  }

  /** Returns nothing once the process has ended. */
  async receive(): Promise<Report | undefined> {
    while (this.#reports.length === 0 && !this.ending) await new Promise<void>((resolve) => (this.#wake = resolve));
    return this.#reports.shift();
  }

  /** Replaces the previous deadline. */
  killAfter(delayMs: number): void {
    clearTimeout(this.#killTimer);
    if (!this.ending && delayMs < Infinity) this.#killTimer = setTimeout(() => this.kill(), delayMs);
  }

  kill(): void {
    const { pid } = this.#process;
    if (this.ending || pid === undefined) return;
    try {
      process.kill(HAS_PROCESS_GROUPS ? -pid : pid, "SIGKILL");
    } catch {
      // No process of the group is left.
    }
  }
}

/** Runs a real Weir for an application's tests. */

import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { UnavailableError } from "./errors.js";

/** The ports that operating systems assign can be above the highest client port that Weir accepts. */
const PORTS = [22_100, 27_900] as const;
const PORT_FLAGS = ["port", "plain-port", "peer-port", "admin-port"];
/** With three nodes, the peer and admin ports have their default distances of 10,000 and 20,000. */
const CLUSTER_PORTS = [2100, 12_700] as const;
const PORT_ATTEMPTS = 5;
const START_MS = 60_000;
const STOP_MS = 30_000;
const POLL_MS = 20;

export interface TestServerOptions {
  /**
   * Runs `weir dev --faults`, whose report `stop` writes to stderr. The default is to inject faults if `seed` or
   * WEIR_FAULT_SEED is set.
   */
  readonly faults?: boolean;
  /** Repeats the choices of an earlier run with faults. */
  readonly seed?: number;
}

export interface TestServer {
  readonly url: string;
  /** Stops the server and deletes its data. */
  readonly stop: () => Promise<void>;
}

/** Starts an empty server. It runs the program that WEIR_BIN names, or `weir` from the PATH. */
export async function startWeir(options: TestServerOptions = {}): Promise<TestServer> {
  const program = process.env.WEIR_BIN || "weir";
  const seed = String(options.seed ?? process.env.WEIR_FAULT_SEED ?? "");
  const hasFaults = options.faults ?? seed !== "";
  for (let attempt = 1; ; attempt++) {
    const port = hasFaults ? randomInt(...CLUSTER_PORTS) : randomInt(...PORTS);
    const plainPort = port + (hasFaults ? 3 : 1);
    const flags = hasFaults
      ? ["--faults", ...(seed ? [`--seed=${seed}`] : []), `--plain-port=${plainPort}`, `--port=${port}`]
      : ["--nodes=1", ...PORT_FLAGS.map((flag, index) => `--${flag}=${port + index}`)];
    const server = new Server(program, flags);
    if (await server.becomesReady()) {
      return { url: `redis://127.0.0.1:${plainPort}/1`, stop: hasFaults ? server.stopWithReport : server.stop };
    }
    const output = server.output;
    await server.stop();
    if (server.child.pid === undefined) {
      throw new UnavailableError(`cannot run '${program}'; put weir on the PATH, or set WEIR_BIN to its path`);
    }
    if (!output.includes("is in use") || attempt === PORT_ATTEMPTS) {
      throw new UnavailableError(`${program} did not start:\n${output}`);
    }
  }
}

class Server {
  readonly child: ChildProcess;
  readonly #directory = mkdtempSync(join(tmpdir(), "weir-test-"));
  readonly #log = join(this.#directory, "log");
  readonly #exited: Promise<unknown>;
  #isReported = false;

  constructor(program: string, flags: string[]) {
    // The server reads its settings from these variables, which may be meant for another one.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("WEIR_")));
    const words = ["dev", "--durability=os", `--dir=${this.#directory}`, ...flags];
    const log = openSync(this.#log, "w");
    this.child = spawn(program, words, { env, stdio: ["ignore", log, log] });
    closeSync(log);
    this.#exited = new Promise((resolve) => this.child.on("exit", resolve).on("error", resolve));
    process.on("exit", this.#discard);
  }

  get output(): string {
    return readFileSync(this.#log, "utf8");
  }

  async becomesReady(): Promise<boolean> {
    for (let waitedMs = 0; waitedMs < START_MS; waitedMs += POLL_MS) {
      if (this.child.exitCode !== null || this.child.signalCode !== null) break;
      if (/^ready /m.test(this.output)) return true;
      await sleep(POLL_MS);
    }
    return false;
  }

  readonly stop = async (): Promise<void> => {
    this.child.kill("SIGKILL");
    await this.#exited;
    process.off("exit", this.#discard);
    this.#discard();
  };

  readonly stopWithReport = async (): Promise<void> => {
    if (this.#isReported) return this.stop();
    this.#isReported = true;
    this.child.kill("SIGTERM");
    await Promise.race([this.#exited, sleep(STOP_MS, undefined, { ref: false })]);
    const output = this.output;
    process.stderr.write(output.slice(Math.max(0, output.indexOf("weir: injected "))));
    await this.stop();
  };

  readonly #discard = (): void => {
    this.child.kill("SIGKILL");
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 3 });
  };
}

#!/usr/bin/env node
/** The `weir-queue` command. */

import { existsSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { inspect, parseArgs } from "node:util";
import { QueueError } from "./errors.js";
import { exitSoon } from "./exit.js";
import { PROCESSES_MAX } from "./options.js";
import { run } from "./queue.js";
import { shared } from "./shared.js";
import { type Duration, integer, milliseconds } from "./units.js";

const HELP = `usage: weir-queue [--drain] [--grace DURATION] [--processes N] [--json] FILE...

Runs the workers that the files define, until SIGINT or SIGTERM. A second signal ends the grace period.

options:
  --drain           exit once no job is waiting, running or retrying
  --grace DURATION  the wait for running jobs at shutdown (25s)
  --processes N     run each worker's handlers in N child processes
  --json            print the final counts as JSON

examples:
  weir-queue dist/hooks.js
  weir-queue mail.mjs billing.mjs --grace 2m
  weir-queue hooks.mts --drain --json`;

const FLAGS = {
  drain: { type: "boolean" },
  grace: { type: "string", default: "25s" },
  processes: { type: "string" },
  json: { type: "boolean" },
  help: { type: "boolean", short: "h" },
} as const;

function fail(status: number, message: string): never {
  console.error(`weir-queue: ${message}`);
  process.exit(status);
}

function parse(): {
  files: string[];
  grace: Duration;
  processes?: number;
  drain?: boolean;
  json?: boolean;
  help?: boolean;
} {
  try {
    const { values, positionals } = parseArgs({ options: FLAGS, allowPositionals: true });
    const processes =
      values.processes === undefined ? undefined : integer("--processes", Number(values.processes), PROCESSES_MAX);
    return { ...values, processes, grace: `${milliseconds("--grace", values.grace)}ms`, files: positionals };
  } catch (error) {
    fail(2, (error as Error).message);
  }
}

async function load(file: string): Promise<void> {
  if (!existsSync(file)) fail(2, `there is no file ${inspect(file)}`);
  try {
    await import(pathToFileURL(file).href);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ERR_UNKNOWN_FILE_EXTENSION") throw error;
    fail(2, `Node cannot load ${inspect(file)}; compile it to JavaScript`);
  }
}

async function main(): Promise<string> {
  const { files, drain, grace, processes, json, help } = parse();
  if (help) return HELP;
  if (files.length === 0) fail(2, `name a file that defines workers\n${HELP}`);
  for (const file of files) await load(file);
  if (shared.definitions.size === 0) {
    fail(
      2,
      "the files define no worker; define one with queue.worker() or queue.tasks(), using this release of weir-queue",
    );
  }
  for (const definition of shared.definitions) {
    if (processes && !definition.isCallback) definition.processes = processes;
    try {
      definition.checkBatching();
    } catch (error) {
      fail(2, (error as Error).message);
    }
  }
  const summary = await run({ drain, grace, exitIfBlocked: true });
  return json
    ? JSON.stringify(summary)
    : Object.entries(summary)
        .map(([name, count]) => `${count} ${name}`)
        .join(", ");
}

try {
  console.log(await main());
  exitSoon();
} catch (error) {
  if (!(error instanceof QueueError)) throw error;
  fail(1, error.message);
}

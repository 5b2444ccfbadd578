// Runs node-redis or ioredis through Sentinel for ops/drills/sentinels. ops/lib/library_programs.py describes the protocol.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { createSentinel } from "redis";

const POLL_MS = 50;
const target = JSON.parse(process.argv[2]);
const [library] = target.libraries;
const name = target.masterName;
const sentinels = target.sentinels.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});
const logError = (error) => console.error(String(error));

async function nodeRedis(options = {}) {
  const client = createSentinel({
    name,
    sentinelRootNodes: sentinels,
    nodeClientOptions: { database: target.database },
    ...options,
  });
  await client.on("error", logError).connect();
  return {
    set: (key) => client.set(key, "1"),
    get: (key) => client.get(key),
    publish: (channel, message) => client.publish(channel, message),
    subscribe: (channel, listener) => client.subscribe(channel, listener),
  };
}

function ioredis(options = {}) {
  const client = new Redis({ name, sentinels: [...sentinels], db: target.database, ...options }).on("error", logError);
  return {
    set: (key) => client.set(key, "1"),
    get: (key) => client.get(key),
    publish: (channel, message) => client.publish(channel, message),
    subscribe: (channel, listener) => client.on("message", (_, message) => listener(message)).subscribe(channel),
  };
}

// Each makes a client for writing, reading or subscribing. The `-tuned` ones have the options that docs/clients.md gives.
const LIBRARIES = {
  "node-redis": () => nodeRedis(),
  "node-redis-tuned": () => nodeRedis({ sentinelClientOptions: { pingInterval: 1000, socket: { socketTimeout: 3000 } } }),
  ioredis: () => ioredis(),
  "ioredis-tuned": () => ioredis({ failoverDetector: true, sentinelCommandTimeout: 2000 }),
  "ioredis-replica": (use) => ioredis(use === "read" ? { role: "slave" } : {}),
};

// Like an application, repeats a call that fails.
async function until(condition) {
  while (!(await condition().catch(logError))) {
    await sleep(POLL_MS);
  }
}

let writer, reader, channel;
const inbox = new Set();
const STEPS = {
  async connect(key) {
    const create = LIBRARIES[library];
    [writer, reader, channel] = [await create("write"), await create("read"), key];
    // A client of its own, so that no failed command makes it ask the sentinels.
    await (await create("subscribe")).subscribe(channel, (message) => inbox.add(message));
  },
  async write(key) {
    assert.equal(await writer.set(`${key}:before`), "OK");
  },
  async verify(key) {
    await until(() => writer.set(`${key}:after`));
    await until(async () => (await reader.get(`${key}:before`)) && reader.get(`${key}:after`));
  },
  async check(message) {
    await until(async () => (await writer.publish(channel, message)) >= 0 && inbox.has(message));
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [step, phase] = line.split(" ");
  const failure = await STEPS[step](`${library}:${phase}`).then(() => "", String);
  console.log(JSON.stringify({ library, mode: "sentinel", scenario: step, failure }));
  console.log("done");
}
process.exit(0);

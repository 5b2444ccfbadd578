// A Node.js cluster client for ops/drills/replica-reads. Its arguments, input and output are those of ../py/replica_reads.py.
import { createInterface } from "node:readline";

const host = "127.0.0.1";
const [library, readFrom, keyCount] = process.argv.slice(2);

/**
 * @typedef {object} Client
 * @property {(key: string) => Promise<string | null>} get
 * @property {() => Promise<string[][]>} keysByPrimary
 * @property {() => void} close
 */

/** @type {(port: number) => Promise<Client>} */
async function ioredis(port) {
  const { Cluster } = await import(library);
  const scaleReads = { primary: "master", replica: "slave", all: "all" }[readFrom];
  const cluster = new Cluster([{ host, port }], { scaleReads, lazyConnect: true }).on("error", () => {});
  await cluster.connect();
  return {
    get: (key) => cluster.get(key),
    keysByPrimary: () => Promise.all(cluster.nodes("master").map((node) => node.keys("*"))),
    close: () => cluster.disconnect(),
  };
}

/** @type {(port: number) => Promise<Client>} */
async function nodeRedis(port) {
  const { createCluster } = await import("redis");
  const rootNodes = [{ socket: { host, port } }];
  const cluster = createCluster({ rootNodes, useReplicas: readFrom !== "primary" }).on("error", () => {});
  await cluster.connect();
  const keys = async (node) => (await cluster.nodeClient(node)).keys("*");
  return {
    get: (key) => cluster.get(key),
    keysByPrimary: () => Promise.all(cluster.masters.map(keys)),
    close: () => cluster.destroy(),
  };
}

/** @type {(client: Client) => Promise<void>} */
async function readAll(client) {
  const read = async (_, n) => {
    const value = await client.get(`key${n}`);
    if (value !== String(n)) throw new Error(`key${n} is ${value}`);
  };
  await Promise.all(Array.from({ length: Number(keyCount) }, read));
}

/** @type {(client: Client) => Promise<{primaries: number, scanned: number}>} */
async function check(client) {
  await readAll(client);
  const keys = await client.keysByPrimary();
  return { primaries: keys.length, scanned: new Set(keys.flat()).size };
}

const connect = library === "node-redis" ? nodeRedis : ioredis;
let first;
for await (const line of createInterface({ input: process.stdin })) {
  const [which, port] = line.split(" ");
  let client;
  try {
    client = which === "new" ? await connect(Number(port)) : first;
    first ??= client;
    console.log(JSON.stringify(which === "new" ? await check(client) : await readAll(client).then(() => ({}))));
  } catch (error) {
    console.log(JSON.stringify({ error: String(error) }));
  }
  if (client !== first) client?.close();
}
process.exit(0);

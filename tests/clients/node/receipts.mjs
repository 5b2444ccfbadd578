// XTAKE, XSETTLE and guards from ioredis at its defaults. Usage: receipts.mjs cluster|plain PORT
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { Cluster, Redis } from "ioredis";

const SCRIPT = `
redis.call('XSETTLE', KEYS[1], 'g', 'GUARD', 'DONE', 'RECEIPTS', 1, ARGV[1])
return redis.call('HINCRBY', KEYS[2], 'n', 1)`;

const address = { host: "127.0.0.1", port: Number(process.argv[3]) };
const connect = () => (process.argv[2] === "cluster" ? new Cluster([address]) : new Redis(address));
const [r, producer] = [connect(), connect()];

const object = (pairs) => Object.fromEntries(pairs.flatMap((name, i) => (i % 2 ? [] : [[name, pairs[i + 1]]])));
const take = async (key, ...options) => (await r.call("XTAKE", key, "g", "w", ...options))?.map(object);
const settle = (key, job, ...action) => r.call("XSETTLE", key, "g", ...action, "RECEIPTS", 1, job.receipt);
const entry = async (key, job) => object(await r.xinfo("ENTRY", key, "g", job.id));

async function checkGuard(key, commit) {
  const totals = `${key}:totals`;
  await r.xadd(key, "*", "item", "tea");
  const [late] = await take(key);
  await settle(key, late, "SILENT");
  const [job] = await take(key);
  await assert.rejects(commit(totals, late), { message: /^STALE / });
  await assert.rejects(commit(key, job), { message: /WRONGTYPE/ });
  assert.equal(await commit(totals, job), 1);
  await assert.rejects(commit(totals, job), { message: /^SETTLED / });
  assert.deepEqual([await r.hget(totals, "n"), (await entry(key, job)).state], ["1", "finished"]);
}

const tests = {
  async "a receipt settles only its own attempt"(key) {
    assert.equal(await take(key), undefined);
    const id = await r.xadd(key, "*", "item", "tea");
    const [first] = await take(key, "COUNT", 5, "TOKEN", "t");
    assert.deepEqual(first, { id, receipt: first.receipt, attempt: 1, lease: 600_000, error: null, fields: ["item", "tea"] });
    assert.deepEqual(await take(key, "TOKEN", "t"), [first]);
    assert.deepEqual(await settle(key, first, "FAIL", "DELAY", 0, "ERROR", "cold"), ["ok"]);
    const [second] = await take(key);
    assert.deepEqual([second.attempt, second.error], [2, "cold"]);
    const { state, owner, error } = await entry(key, second);
    assert.deepEqual([state, owner, error], ["running", "w", "cold"]);
    for (const [job, word] of [[first, "stale"], [second, "ok"], [second, "repeat"]]) {
      assert.deepEqual(await settle(key, job, "DONE"), [word]);
    }
  },

  async "a blocked take gets the next job"(key) {
    const produce = async () => {
      while (!(await producer.xinfo("CONSUMERS", key, "g")).length) await setTimeout(20);
      return producer.xadd(key, "*", "item", "tea");
    };
    const [[job], id] = await Promise.all([take(key, "BLOCK", 0), produce()]);
    assert.equal(job.id, id);
    assert.equal(await take(key, "BLOCK", 10), undefined);
  },

  "a guarded transaction commits once": (key) =>
    checkGuard(key, async (totals, job) => {
      const transaction = r.multi().call("XSETTLE", key, "g", "GUARD", "DONE", "RECEIPTS", 1, job.receipt);
      return (await transaction.hincrby(totals, "n", 1).exec())[1][1];
    }),

  "a guarded script commits once": (key) => checkGuard(key, (totals, job) => r.eval(SCRIPT, 2, key, totals, job.receipt)),
};

let failed = 0;
for (const [name, body] of Object.entries(tests)) {
  try {
    // One tag for each of three shards.
    for (const tag of "abc") {
      const key = `{${tag}}:${randomUUID()}`;
      await r.xgroup("CREATE", key, "g", "0", "MKSTREAM");
      await r.xgroup("POLICY", key, "g", "ACKWAIT", 600_000);
      await body(key);
    }
    console.log(`  ok    ${name}`);
  } catch (error) {
    failed++;
    console.log(`  FAIL  ${name}: ${error.stack ?? error}`);
  }
}
console.log(`ioredis: ${Object.keys(tests).length - failed} passed, ${failed} failed`);
process.exit(failed ? 1 : 0);

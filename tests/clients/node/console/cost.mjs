// Measures how much XADD throughput an open console takes from a saturated cluster.
// It records the requests of each page in Chromium, and replays them without the browser, whose rendering would compete
// with the nodes for this machine. The cost of one console is below the noise, so the replay stands for several.
//
//   just bench console
//   just bench console --streams 1000000 --rounds 20 --json

import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import Redis from "ioredis";
import { launch } from "./browser.mjs";

const { values: options } = parseArgs({
  options: {
    streams: { type: "string", default: "100000" },
    consoles: { type: "string", default: "10" },
    rounds: { type: "string", default: "8" },
    seconds: { type: "string", default: "3" },
    json: { type: "boolean" },
  },
});
const port = Number(process.env.WEIR_PORT);
const PAGES = { cluster: "cluster", streams: "streams", "stream with live tail": "stream?key=busy&tab=entries", group: "group?key=busy&group=g&tab=running" };
const RECORDED_MS = 15_000;

const redis = new Redis({ port: Number(process.env.WEIR_PLAIN_PORT) });
for (let first = 0; first < options.streams; first += 1000) {
  const keys = Array.from({ length: 1000 }, (_, n) => `idle:${first + n}`);
  await redis.pipeline(keys.map((key) => ["xadd", key, "*", "f", "v"])).exec();
  await redis.pipeline(keys.map((key) => ["xgroup", "CREATE", key, "g", "0"])).exec();
  process.stderr.write(`\rcreated ${first + 1000} streams`);
}
await redis.xgroup("CREATE", "busy", "g", "0", "MKSTREAM");
const trickle = setInterval(async () => {
  await redis.xadd("busy", "*", "f", "v");
  await redis.xreadgroup("GROUP", "g", "c", "STREAMS", "busy", ">");
}, 100);

const xadd = ["XADD", "load:{tag}", "MAXLEN", "~", "10000", "*", "f", "x".repeat(100)];
const load = spawn("redis-benchmark", ["--cluster", "-p", port, "-c", "50", "-l", "-n", "1000000", ...xadd], { stdio: "ignore" });

/** Returns the API requests that a page repeats in RECORDED_MS. */
async function record(browser, route) {
  const [page, urls] = [await browser.newPage(), []];
  await page.goto(`http://localhost:${port + 20_000}/console/#/${route}`);
  await page.locator("table").first().waitFor();
  if (route.includes("tab=entries")) await page.getByLabel("Live tail").check();
  page.on("request", (request) => urls.push(request.url()));
  await sleep(RECORDED_MS);
  await page.close();
  return urls.filter((url) => url.includes("/api/"));
}

async function sample() {
  const calls = Number(/cmdstat_xadd:calls=(\d+)/.exec(await redis.info("commandstats"))[1]);
  return { calls, seconds: performance.now() / 1000 };
}

async function send(url) {
  const response = await fetch(url);
  const body = await response.text();
  if (!response.ok) throw new Error(`${url}: ${body}`);
}

/** Returns XADDs per second while `urls` are replayed. */
async function measure(urls) {
  const replies = [];
  const everyMs = RECORDED_MS / urls.length / options.consoles;
  const replay = urls.length > 0 && setInterval(() => replies.push(send(urls[replies.length % urls.length])), everyMs);
  const start = await sample();
  await sleep(1000 * options.seconds);
  clearInterval(replay);
  await Promise.all(replies);
  const end = await sample();
  return (end.calls - start.calls) / (end.seconds - start.seconds);
}

const recorded = { closed: [] };
const names = ["closed", ...Object.keys(PAGES)];
const rounds = [];
const progress = (text) => process.stderr.write(`\r${text}`.padEnd(40));
const browser = await launch();
try {
  for (const [name, route] of Object.entries(PAGES)) {
    progress(`recording ${name}`);
    recorded[name] = await record(browser, route);
  }
  await browser.close();
  for (let round = 0; round < options.rounds; round++) {
    progress(`round ${round + 1} of ${options.rounds}`);
    const results = {};
    // The order rotates, so that drift favors no page.
    for (const name of names.map((_, at) => names[(at + round) % names.length])) results[name] = await measure(recorded[name]);
    rounds.push(results);
  }
} finally {
  process.stderr.write("\n");
  clearInterval(trickle);
  load.kill();
  await browser.close();
  await redis.quit();
}

const mean = (values) => values.reduce((sum, value) => sum + value) / values.length;
const rows = names.map((name) => {
  const costs = rounds.map((round) => (100 * (1 - round[name] / round.closed)) / options.consoles);
  const variance = mean(costs.map((cost) => (cost - mean(costs)) ** 2));
  return {
    page: name,
    xadd_per_second: Math.round(mean(rounds.map((round) => round[name]))),
    requests_per_second: Number(((1000 * recorded[name].length) / RECORDED_MS).toFixed(1)),
    percent_per_console: Number(mean(costs).toFixed(2)),
    standard_error: Number(Math.sqrt(variance / Math.max(1, costs.length - 1)).toFixed(2)),
  };
});
if (options.json) console.log(JSON.stringify(rows, null, 2));
else console.table(rows);

// Submits flows and awaits them: producer.mjs URL FLOWS CONCURRENCY HAS_KEYS
//
// It stops once it has run that many flows and has got SIGUSR2. Its output is the journal that evidence.py reads.
import { randomInt } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { JobFailed, Queue } from "../../../client/typescript/dist/index.js";

const PAGES = 8;
// Only jobs without writes settle in batches.
const OUTPUTS = ["row", "row", "result", "nothing"];
const [flowsMin, concurrency, hasKeys] = process.argv.slice(3).map((word) => JSON.parse(word));
const queue = new Queue(process.argv[2], "jobs", { timeout: "2m" });
let flows = 0;
let mayStop = false;

const chance = (share) => Math.random() < share;
const journal = (...event) => console.log(JSON.stringify(event));

function page(id, key) {
  const delayMs = chance(0.05) ? randomInt(1, 200) : 0;
  return {
    id,
    data: { id, failures: Number(chance(0.02)), fatal: chance(0.005), output: OUTPUTS[randomInt(OUTPUTS.length)] },
    ...(hasKeys && { key }),
    ...(delayMs > 0 && { delay: `${delayMs}ms` }),
    ...(chance(0.02) && { expires: `${delayMs + randomInt(1, chance(0.5) ? 5 : 200)}ms` }),
  };
}

function named(prefix, number) {
  return [
    { id: `${prefix}.sync`, unique: `name-${number}` },
    { id: `${prefix}.index`, debounce: `name-${number}`, delay: "50ms" },
  ].map((job) => ({ ...job, data: { id: job.id } }));
}

function newFlow(number) {
  const pages = Array.from({ length: PAGES }, (_, index) => page(`${number}.${index}`, number));
  const [bind, publish] = [`${number}.bind`, `${number}.publish`];
  return [
    ...pages,
    { id: bind, data: { id: bind, child: `${number}.child` }, after: pages.map(({ id }) => id), allowFailures: chance(0.5) },
    { id: publish, data: { id: publish }, after: [bind, pages[0].id], allowFailures: true },
    ...named(number, randomInt(concurrency)),
  ];
}

async function submit(jobs) {
  journal("submitting", jobs);
  const handles = await queue.submitMany(jobs);
  journal("submitted", jobs.map(({ id }, index) => [id, handles[index].id]));
  return handles;
}

async function repeat({ data, ...options }) {
  const handle = await queue.submit({ ...data, duplicate: true }, options);
  journal("repeated", options.id, handle.id);
}

async function cancel(handle) {
  const awaitsStart = chance(0.5);
  while (awaitsStart && ["scheduled", "blocked", "waiting"].includes((await handle.status()).state)) await sleep(100);
  await sleep(randomInt(100));
  journal("cancel", handle.id, await handle.cancel());
}

async function awaitEnd(handle) {
  try {
    await handle.result({ timeout: "2m" });
    journal("ended", handle.id, "done");
  } catch (error) {
    if (!(error instanceof JobFailed)) throw error;
    journal("ended", handle.id, error.status.state);
  }
}

async function runFlows() {
  while (flows < flowsMin || !mayStop) {
    const jobs = newFlow(flows++);
    const victim = chance(0.25) ? randomInt(jobs.length) : undefined;
    // The handler takes about as long as the cancellation, so that they race.
    if (victim !== undefined) jobs[victim].data.sleep_ms = randomInt(300);
    const handles = await submit(jobs);
    if (chance(0.15)) await repeat(jobs[randomInt(jobs.length)]);
    if (victim !== undefined) await cancel(handles[victim]);
    await Promise.all(handles.slice(PAGES + 1).map(awaitEnd));
    if (chance(0.15)) await repeat(jobs[randomInt(jobs.length)]);
  }
}

process.on("SIGUSR2", () => (mayStop = true));
await Promise.all(Array.from({ length: concurrency }, runFlows));
// Every name must be free now.
const probes = Array.from({ length: concurrency }, (_, number) => named(`probe-${number}`, number));
await Promise.all((await submit(probes.flat())).map(awaitEnd));

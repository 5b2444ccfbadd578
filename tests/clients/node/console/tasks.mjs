// Filters and counts jobs by task, runs delayed jobs, and watches the badge. operator.mjs describes the arguments.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { HOSTILE, card, click, find, logIn, look, origin, page, perform, redis, row, run, sees, tab } from "./operator.mjs";

const GROUP = ["shop", "workers"];
const DEAD = "{shop}:dead";
/** Twelve such jobs exceed the bytes of one request. */
const LARGE = "x".repeat(900_000);

const health = page.getByRole("status", { name: "Health" });
const counts = (name) => card(name).getByRole("group", { name: "By task" });
const count = (name, text) => counts(name).getByRole("link", { name: text, exact: true });
const job = (task) => ["name", task, "data", '{"order":7}'];
const take = async (...options) => (await redis.call("XTAKE", ...GROUP, "worker-1", ...options))[0];
const settle = (receipt, ...words) => redis.call("XSETTLE", ...GROUP, ...words, "RECEIPTS", 1, receipt);

async function work(task, ...words) {
  await redis.xadd("shop", "*", ...job(task));
  await settle((await take())[3], ...words);
}

/** Checks that a worker now receives `task` as this attempt, and finishes it. */
async function receives(task, attempt) {
  const [, , , receipt, , deliveries, , , , , , fields] = await take("BLOCK", 30_000);
  assert.deepEqual([fields, deliveries], [job(task), attempt]);
  await settle(receipt, "DONE");
}

async function seed() {
  await redis.xgroup("CREATE", ...GROUP, "0", "MKSTREAM");
  await redis.xgroup("POLICY", ...GROUP, "ACKWAIT", "30min", "BACKOFF", "1h", "MAXDELIVER", 5, "DEADLETTER", DEAD);
  for (const task of ["charge", "mail", "mail", HOSTILE]) await work(task, "FAIL", "ERROR", "TimeoutError: no reply");
  await redis.call("XSCHEDULE", "ADD", "shop", "job:reminder", "IN", "1h", ...job("remind"));
  await redis.call("XSCHEDULE", "ADD", "shop", "schedule:sweep", "EVERY", "1h", ...job("sweep"));
  await redis.call("XSUBMIT", ...GROUP, "report-7", "IN", "1h", "NOTE", "name", "report", "FIELDS", 2, ...job("report"));
}

await run(seed, {
  async "calls a queue with a few retries healthy"() {
    await page.goto(`${origin}/console/#/group?key=shop&group=workers&tab=retrying`);
    await logIn("", "secret");
    await health.getByText("Healthy", { exact: true }).waitFor();
  },

  async "counts and filters by task, and acts only on the listed jobs"() {
    await count("Retrying jobs", "mail 2").waitFor();
    await count("Retrying jobs", `${HOSTILE} 1`).click();
    await card("Retrying jobs").getByRole("button", { name: "Acknowledge 1…" }).waitFor();
    assert.equal(await page.locator("main img").count(), 0);
    await look("tasks-retrying");
    await perform(card("Retrying jobs"), "Acknowledge 1…", "Acknowledge", "Acknowledged 1 entry");
    assert.equal((await redis.xpending(...GROUP))[0], 3);
  },

  async "runs a retry, a timer and a scheduled record now"() {
    await find("Exact task", "charge");
    await perform(row("Retrying jobs", "charge"), "Run now…", "Run now", "Ended the delay", null, "run-now");
    await receives("charge", 2);
    await tab("Scheduled").click();
    await sees(card("Scheduled jobs"), "No matching job");
    await page.getByRole("link", { name: "Remove the filter: Task" }).click();
    await Promise.all([count("Delayed jobs", "report 1").waitFor(), count("Scheduled jobs", "sweep 1").waitFor()]);
    assert.doesNotMatch(await row("Scheduled jobs", "sweep").innerText(), /Run now/);
    await look("tasks-scheduled");
    await perform(row("Scheduled jobs", "remind"), "Run now…", "Run now", "Ended the delay of timer job:reminder");
    await receives("remind", 1);
    await perform(row("Delayed jobs", "report-7"), "Run now…", "Run now", "Ended the delay of job report-7");
    await receives("report", 1);
  },

  async "leads from the badge to the dead jobs, and replays those of one task"() {
    for (const task of ["charge", "mail", "mail"]) await work(task, "FATAL", "ERROR", "ValueError: no such order");
    while ((await redis.xlen(DEAD)) < 3) await sleep(10);
    await page.reload();
    await health.getByRole("link", { name: "Jobs have failed for good" }).click();
    assert.doesNotMatch(await health.innerText(), /Healthy/);
    const mail = card("By task").getByRole("listitem").filter({ hasText: "mail" });
    await mail.waitFor();
    await look("tasks-dead");
    await perform(mail, "Replay…", "Replay", "Replayed 2 dead letters");
    assert.equal(await redis.xlen(DEAD), 1);
  },

  async "says that a count is partial, and completes it"() {
    for (let n = 0; n < 12; n++) await redis.xadd("shop", "*", "name", "resize", "data", LARGE);
    await redis.xadd("shop", "*", ...job("rare"));
    await tab("Waiting").click();
    await sees(counts("Waiting jobs"), "Counted only the first");
    await count("Waiting jobs", /^resize \d+\+$/).waitFor();
    await look("tasks-partial");
    await click(counts("Waiting jobs"), "Count the rest");
    await count("Waiting jobs", "resize 12").waitFor();
    await count("Waiting jobs", "rare 1").click();
    await click(card("Waiting jobs"), "Search on");
    await row("Waiting jobs", "rare").waitFor();
  },

  async "removes its streams"() {
    await redis.del("shop", DEAD);
  },
});

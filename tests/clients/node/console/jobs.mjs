// Finds out in the console what happened to the jobs of a webhook sender. operator.mjs describes the arguments.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { card, click, dialog, find, logIn, look, origin, page, perform, redis, row, run, sees, tab } from "./operator.mjs";

const GROUP = ["webhooks", "workers"];
const DEAD = "{webhooks}:dead";
const UNAVAILABLE = "HTTPError: 503 Service Unavailable";
/** JavaScript would round this number. */
const INVOICE = "9007199254740993";

const data = (key) => `{"url":"https://${key}.example/hooks","body":{"invoice":${INVOICE},"paid":true,"tags":[],"note":"<b>\\"a, b\\"</b>"}}`;
const fields = (key) => ["name", "invoice.paid", "data", data(key), "key", key];
const traceback = (error, key) => `${error}\nTraceback (most recent call last):\n  File "hooks/${key}.py", line 12, in send\n    response.raise_for_status()`;
const take = async () => (await redis.call("XTAKE", ...GROUP, "worker-1", "COUNT", 100)) ?? [];
const takenIds = async () => (await take()).map(([, id]) => id);

/** The ID of each customer's first job. */
const ids = {};

async function seed() {
  await redis.select(1);
  for (const group of ["audit", "workers"]) await redis.xgroup("CREATE", "webhooks", group, "0", "MKSTREAM");
  await redis.xgroup("POLICY", ...GROUP, "ACKWAIT", "30min", "BACKOFF", "10min", "MAXDELIVER", 5, "DEADLETTER", DEAD, "KEYFIELD", "key", "ONDEAD", "PAUSE");
  const outcomes = {
    "hooli-us": [],
    acme: ["FATAL", "KeyError: 'signing_secret'"],
    globex: ["FATAL", UNAVAILABLE],
    initech: ["FATAL", UNAVAILABLE],
    umbrella: ["FATAL", `${UNAVAILABLE} (maintenance)`],
    "hooli-eu": ["FAIL", "TimeoutError: no reply within 10 s"],
  };
  for (const [key, [action, error]] of Object.entries(outcomes)) {
    ids[key] = await redis.xadd("webhooks", "*", ...fields(key));
    const [[, , , receipt]] = await take();
    if (action) await redis.call("XSETTLE", ...GROUP, action, "ERROR", traceback(error, key), "RECEIPTS", 1, receipt);
  }
  await redis.xclaim(...GROUP, "worker-1", 0, ids["hooli-us"], "IDLE", 600_000, "JUSTID");
  const dueMs = Date.now() + 3_600_000;
  const pipeline = redis.pipeline();
  for (let n = 0; n < 18; n++) {
    pipeline.xadd("webhooks", "*", ...fields(n % 6 ? "acme" : "hooli-eu"));
    pipeline.call("XSCHEDULE", "ADD", "webhooks", `reminder-${n}`, "AT", dueMs, ...fields("acme"));
  }
  await pipeline.exec();
  while ((await redis.xlen(DEAD)) < 4) await sleep(10);
}

const hasRows = (name, count) => card(name).locator(`tbody tr:nth-child(${count}):last-child`).waitFor();

await run(seed, {
  async "goes from a warning to the failed job's error and its replay in three clicks"() {
    await page.goto(`${origin}/console/#/streams`);
    await logIn("", "secret");
    const warning = card("Findings").getByRole("listitem").filter({ hasText: "dead-letter-keys" });
    await sees(warning, "key acme");
    assert.doesNotMatch(await card("Findings").innerText(), /`/);
    await look("0-warning");

    await warning.getByRole("link").click();
    await sees(row("Dead letters", "acme"), "KeyError: 'signing_secret'");
    await tab("Dead 4").waitFor();
    await card("Findings").waitFor();
    assert.equal(await page.title(), "webhooks / workers (database 1) · Weir");
    await look("1-dead-jobs");

    await page.getByRole("link", { name: ids.acme }).click();
    await sees(dialog, "Replays 1 dead letter");
    const [error, json] = await dialog.locator("pre").allTextContents();
    assert.equal(error, traceback("KeyError: 'signing_secret'", "acme"));
    assert.equal(json, JSON.stringify(JSON.parse(data("acme")), null, 2).replace(Number(INVOICE), INVOICE));
    await look("2-job");

    await click(dialog, "Replay");
    await sees(dialog, "Replayed 1 dead letter");
    assert.deepEqual(await takenIds(), [ids.acme]);
    await look("3-replayed");
  },

  async "follows the replayed job, and copies its data"() {
    await dialog.getByRole("link", { name: "Follow the job" }).click();
    await sees(dialog, /^running$/);
    await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await click(dialog, "Copy data");
    await sees(dialog, "Copied");
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), data("acme"));
    await click(dialog, "Close");
  },

  async "retries a job with the keyboard"() {
    await sees(row("Retrying jobs", "TimeoutError"), "1 of 5");
    await look("retrying");
    await page.getByRole("link", { name: ids["hooli-eu"] }).press("Enter");
    await sees(dialog, "Gives back 1 pending entry");
    await look("retrying-job");
    await dialog.getByRole("button", { name: "Retry now" }).press("Enter");
    await sees(dialog, "due now");
    await page.keyboard.press("Escape");
    await page.locator("a:focus", { hasText: ids["hooli-eu"] }).waitFor();
    assert.deepEqual(await takenIds(), [ids["hooli-eu"]]);
  },

  async "replays the letters of one error, and finds another by the ID of its job"() {
    await tab("Dead").click();
    const error = card("By error").getByRole("listitem").filter({ has: page.getByText(UNAVAILABLE, { exact: true }) });
    await perform(error, "Replay…", "Replay", "Replayed 2 dead letters", null, "replay-error");
    assert.deepEqual(await takenIds(), [ids.globex, ids.initech]);
    await find("Find a job by ID", ids.umbrella);
    await sees(dialog, "hooks/umbrella.py");
    await click(dialog, "Close");
  },

  async "pages through waiting and scheduled jobs"() {
    for (const name of ["Waiting", "Scheduled"]) {
      await tab(`${name} 18`).click();
      await hasRows(`${name} jobs`, 15);
      await look(name.toLowerCase());
      await click(card(`${name} jobs`), "Next");
      await hasRows(`${name} jobs`, 3);
    }
  },

  async "searches for a key, with the blocked one first, and lists its jobs"() {
    await redis.xgroup("PAUSE", ...GROUP, "KEY", "hooli-eu");
    await find("Find a key", "Hooli");
    await hasRows("Keys", 2);
    await look("key-search");
    await row("Keys").first().getByRole("link", { name: "hooli-eu" }).click();
    await hasRows("Waiting jobs", 3);
  },

  async "does not call a worker stuck within its ACKWAIT"() {
    await tab("Consumers").click();
    assert.doesNotMatch(await row("Consumers", "worker-1").innerText(), /stuck/);
  },

  async "removes its streams"() {
    await redis.del("webhooks", DEAD);
  },
});

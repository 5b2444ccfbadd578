// Uses the console as an operator would. operator.mjs describes the arguments.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import {
  BINARY, HOSTILE, adminPort, card, click, dialog, find, logIn, look, origin, page, perform, redis, row, run, screenshots, sees, tab, victim,
} from "./operator.mjs";

const addOrders = (count) =>
  redis.pipeline(Array.from({ length: count }, (_, n) => ["xadd", "orders", "*", "order", JSON.stringify({ item: "tea", quantity: 1 + (n % 5) })])).exec();

async function seed() {
  await redis.pipeline(Array.from({ length: 120 }, (_, n) => ["xadd", `sensor:${n}`, "*", "celsius", n])).exec();
  await redis.xgroup("CREATE", "orders", "billing", "0", "MKSTREAM");
  await addOrders(400);
  const [[, held]] = await redis.xreadgroup("GROUP", "billing", "worker-3", "COUNT", 42, "STREAMS", "orders", ">");
  await redis.xclaim("orders", "billing", "worker-3", 0, ...held.map(([id]) => id), "IDLE", 1_200_000, "JUSTID");
  await redis.xadd(HOSTILE, "*", HOSTILE, "<script>alert(2)</script>", "binary", BINARY, "large", "x".repeat(2_000_000));
  await redis.xgroup("CREATE", HOSTILE, HOSTILE, "0");
  await redis.xreadgroup("GROUP", HOSTILE, `\u202e${HOSTILE}`, "STREAMS", HOSTILE, ">");
  await redis.xadd(Buffer.concat([Buffer.from("binary"), BINARY]), "*", "found", "it");
  await redis.acl("SETUSER", "viewer", "on", ">viewer-secret", "+@read", "~orders");
}

/** Produces and consumes for long enough to fill the charts of a screenshot. */
async function runTraffic(seconds) {
  for (let step = 0; screenshots && step < 5 * seconds; step++) {
    await addOrders(Math.round(60 + 35 * Math.sin(step / 25)));
    const read = await redis.xreadgroup("GROUP", "billing", `worker-${1 + (step % 2)}`, "COUNT", 55, "STREAMS", "orders", ">");
    if (read) await redis.xack("orders", "billing", ...read[0][1].map(([id]) => id));
    await sleep(150);
  }
}

async function openStream(search, name) {
  await page.getByRole("link", { name: "Streams" }).click();
  await page.getByLabel("Search streams").fill(search);
  await card("Streams").getByText("1–1 of 1", { exact: true }).waitFor();
  await card("Streams").getByRole("link", { name, exact: true }).first().click();
  assert.equal(await page.getByRole("heading", { level: 1 }).textContent(), name);
}

/** What a worker that reads only `>` receives from the stream `parcels`, as IDs by the value of `job`. */
async function receiveParcels() {
  const reply = await redis.xreadgroup("GROUP", "shipping", "healthy", "STREAMS", "parcels", ">");
  return Object.fromEntries(reply?.[0][1].map(([id, fields]) => [fields[3], id]) ?? []);
}

const expectParcels = async (...jobs) => assert.deepEqual(Object.keys(await receiveParcels()).sort(), jobs);

const steps = {
  async "logs in"() {
    await page.goto(`${origin}/console`);
    await logIn("", "wrong");
    await sees(page.getByRole("alert"), "wrong user name or password");
    await look("login");
    await logIn("", "secret");
    await page.getByRole("status", { name: "Health" }).getByRole("link").waitFor();
    await page.reload();
    await row("Nodes", "eu-1c").waitFor();
    await sees(card("Findings"), "no-archive");
    await look("cluster");
  },

  async "sorts and pages the streams"() {
    await page.getByRole("link", { name: "Streams" }).click();
    await sees(card("Streams"), "1–50 of 123");
    assert.match(await row("Streams").first().textContent(), /^orders/);
    await sees(card("Findings"), "orders / billing");
    await runTraffic(10);
    await look("streams");
    await click(card("Streams"), "Stream");
    await page.locator("[aria-sort=ascending]").waitFor();
    await click(card("Streams"), "Next");
    await sees(card("Streams"), "51–100 of 123");
    assert.match(await row("Streams").first().textContent(), /^sensor:33/);
  },

  async "finds the stuck consumer and claims its entries"() {
    await openStream("order", "orders");
    await look("stream");
    await card("Groups").getByRole("link").click();
    await tab("Consumers").click();
    await sees(row("Consumers", "worker-3"), "stuck");
    await redis.xreadgroup("GROUP", "billing", "worker-1", "COUNT", 5, "STREAMS", "orders", ">");
    await look("consumers");
    await click(row("Consumers", "worker-3"), "Delete…");
    await sees(dialog, "Its 42 pending entries will never be delivered again");
    await click(dialog, "Cancel");
    await click(row("Consumers", "worker-3"), "Claim…");
    await dialog.getByLabel("For consumer").fill("worker-1");
    await click(dialog, "Preview");
    await sees(dialog, "Claims 42 pending entries");
    await look("claim");
    await click(dialog, "Claim");
    await sees(dialog, "Claimed 42 entries");
    await click(dialog, "Close");
    assert.deepEqual((await redis.xpending("orders", "billing"))[3], [["worker-1", "47"]]);
    await card("Consumers").getByText("stuck", { exact: true }).waitFor({ state: "detached" });
  },

  async "pages through the entries from any ID"() {
    await page.getByRole("heading").getByRole("link").click();
    await tab("Entries").click();
    const ids = (await redis.xrange("orders", "-", "+", "COUNT", 100)).map(([id]) => id);
    const startsWith = (position) => card("Entries").locator("tbody tr:first-child").getByText(ids[position], { exact: true }).waitFor();
    for (const [text, position] of [["2001-02-03", 24], [ids[60], 60]]) {
      await page.getByLabel("Go to an ID or time").fill(text);
      await page.keyboard.press("Enter");
      await startsWith(position);
    }
    for (const [button, position] of [["Newer", 85], ["Older", 60], ["Older", 35]]) {
      await click(card("Entries"), button);
      await startsWith(position);
    }
  },

  async "acknowledges, moves the group and trims"() {
    await page.goto(`${origin}/console/#/group?key=orders&group=billing&tab=running`);
    await card("Running jobs").getByRole("checkbox").first().check();
    await perform(card("Running jobs"), "Acknowledge 1…", "Acknowledge", "Acknowledged 1 entry");
    await page.getByRole("heading").getByRole("link").click();
    await perform(card("Groups"), "Move…", "Move", "Moved group billing", { id: "$" });
    await perform(page, "Trim…", "Trim", "Deleted", { value: "10" });
    const [group] = await redis.xinfo("GROUPS", "orders");
    assert.deepEqual([await redis.xlen("orders"), group[5], group.at(-1)], [10, 46, 0]);
  },

  async "tails new entries"() {
    await tab("Entries").click();
    await page.getByLabel("Live tail").check();
    for (const value of ["first arrival", "second arrival"]) {
      await redis.xadd("orders", "*", "note", value);
      await row("Entries", value).waitFor();
    }
    assert.equal(await row("Entries").count(), 12);
  },

  async "shows hostile names and values as text"() {
    await openStream("onerror", HOSTILE);
    await card("Groups").getByRole("link").click();
    await row("Running jobs", `\\xe2\\x80\\xae${HOSTILE}`).waitFor();
    await look("hostile-group");
    await page.goBack();
    await tab("Entries").click();
    await sees(card("Entries"), "<script>alert(2)</script>");
    await sees(card("Entries"), "00 ff fe 01");
    await look("hostile");
    await card("Entries").locator("button.link").click();
    await sees(dialog, "1.9 MiB");
    await look("entry");
    const [download] = await Promise.all([page.waitForEvent("download"), dialog.getByLabel("Download binary").click()]);
    assert.deepEqual(Buffer.concat(await (await download.createReadStream()).toArray()), BINARY);
    await click(dialog, "Close");
    assert.equal(await page.locator("main img, main script").count(), 0);
    await openStream("binary", "binary\\x00\\xff\\xfe\\x01");
    await row("Entries", "found").waitFor();
  },

  async "follows a policy to its dead letters, replays and purges them"() {
    await redis.xgroup("CREATE", "mail", "sender", "0", "MKSTREAM");
    await redis.xgroup("POLICY", "mail", "sender", "ACKWAIT", 600_000, "BACKOFF", "500,5000,60000", "MAXDELIVER", 5, "DEADLETTER", "{mail}:dead");
    const ids = [];
    for (const to of ["ann@example.com", "bob@example.com", HOSTILE]) ids.push(await redis.xadd("mail", "*", "to", to));
    await redis.xgroup("CREATE", "mail", "statistics", "$");
    await redis.xreadgroup("GROUP", "sender", "worker-1", "STREAMS", "mail", ">");
    await redis.call("XNACK", "mail", "sender", "FATAL", "IDS", ids.length, ...ids);
    await redis.call("XSCHEDULE", "ADD", "mail", HOSTILE, "IN", 10_000_000, "to", "cy@example.com");
    await page.goto(`${origin}/console/#/stream?key=mail&group=sender`);
    await tab("Scheduled").click();
    await sees(row("Scheduled jobs", HOSTILE), "in 2 h");
    await tab("Policy").click();
    await sees(card("Policy"), "500 ms, 5 s, 1 min");
    await card("Policy").locator("div", { hasText: /^Dead-lettered in total3$/ }).waitFor();
    await look("policy");

    await redis.xdel("mail", ids[1]);
    await card("Policy").getByRole("link").click();
    await sees(row("Dead letters", HOSTILE), "fatal");
    await openStream(":dead", "{mail}:dead");
    await row("Dead letters", HOSTILE).getByRole("checkbox").check();
    await tab("Dead letters 3").waitFor();
    assert.equal(await page.getByText("ann@example.com").count(), 1);
    await look("letters");
    await click(card("Dead letters"), "Purge 1…");
    await click(dialog, "Purge");
    await sees(dialog, "Deleted 1 dead letter.");
    await click(dialog, "Close");
    await click(card("Dead letters"), "Replay all…");
    await sees(dialog, "2 for group sender of mail: retried by this group only");
    await look("replay");
    await dialog.getByLabel("If the source entry cannot be retried").selectOption("append");
    await click(dialog, "Preview");
    await click(dialog, "Replay");
    await sees(dialog, "Replayed 2 dead letters.");
    await click(dialog, "Close");
    await sees(card("Dead letters"), "No dead letters.");
    const received = async (group) => (await redis.xreadgroup("GROUP", group, "c", "STREAMS", "mail", ">"))[0][1].map(([, [, to]]) => to);
    assert.deepEqual([await received("sender"), await received("statistics")], [["ann@example.com", "bob@example.com"], ["bob@example.com"]]);
    assert.equal(await page.locator("main img, main script").count(), 0);
  },

  async "gives a stuck consumer's entries to a worker that reads only new ones"() {
    await redis.xgroup("CREATE", "parcels", "shipping", "0", "MKSTREAM");
    const id = await redis.xadd("parcels", "*", "customer", "ann", "job", "late");
    await receiveParcels();
    await redis.xclaim("parcels", "shipping", "hung", 0, id, "IDLE", 1_200_000, "JUSTID");
    await page.goto(`${origin}/console/#/stream?key=parcels`);
    await sees(card("Findings"), "stuck-pending");
    await card("Findings").locator("li", { hasText: "stuck-pending" }).getByRole("link").click();
    await sees(row("Running jobs", id), /^\d{4}-\d\d-\d\d \d\d:/);
    await tab("Consumers").click();
    const blocked = redis.xreadgroup("GROUP", "shipping", "healthy", "BLOCK", 60_000, "STREAMS", "parcels", ">");
    await perform(row("Consumers", "hung"), "Give back…", "Give back", "Gave back 1 entry", { seconds: "3600" }, "give-back");
    assert.equal((await blocked)[0][1][0][0], id);
    await redis.xack("parcels", "shipping", id);
    await card("Findings").waitFor({ state: "detached" });
  },

  async "edits the policy and the retention, pauses, publishes and resumes"() {
    await tab("Policy").click();
    const policy = { backoff: "1h", "dead-letter": "{parcels}:dead", "key-field": "customer", "on-dead": "pause", "key-rate": "100/1s" };
    await perform(card("Policy"), "Edit…", "Save", "key-field from unset to customer", policy, "edit-policy");
    await sees(card("Policy"), "pauses its key");
    await page.getByRole("heading").getByRole("link").click();
    await perform(page, "Retention…", "Save", "max-age from unset to 7d", { "max-age": "7d" }, "retention");
    assert.ok((await redis.xinfo("STREAM", "parcels")).includes(7 * 86_400));
    await page.goBack();
    await perform(page, "Pause…", "Pause", "Paused group shipping for 1h", { duration: "1h" });
    await perform(page, "Publish…", "Publish", "Its ID is", { fields: "customer=dee\njob=a=\\\\b\n" }, "publish");
    await sees(card("Findings"), "paused-group");
    await look("paused");
    await expectParcels();
    await perform(page, "Resume…", "Resume", "Resumed group shipping");
    await expectParcels("a=\\\\b");
  },

  async "unblocks keys and cancels a recurring timer"() {
    await tab("Keys").click();
    await perform(card("Keys"), "Pause a key…", "Pause", "until it is resumed", { value: HOSTILE });
    for (const [customer, job] of [["ann", "a1"], ["ann", "a2"], ["bob", "b1"], ["bob", "b2"], [HOSTILE, "c1"]]) {
      await redis.xadd("parcels", "*", "customer", customer, "job", job);
    }
    const { a1, b1 } = await receiveParcels();
    await redis.call("XNACK", "parcels", "shipping", "FATAL", "IDS", 1, a1);
    await redis.call("XNACK", "parcels", "shipping", "FAIL", "IDS", 1, b1);
    await redis.call("XSCHEDULE", "ADD", "parcels", "leap-day", "CRON", "30 2 29 2 *", "TZ", "Europe/Berlin", "job", "report");
    while ((await redis.xlen("{parcels}:dead")) === 0) await sleep(10);
    await page.reload();
    await sees(card("Findings"), "dead-letter-keys");
    await sees(row("Keys", "bob"), "back-off");
    await tab("Dead 1").waitFor();
    await look("keys");
    assert.equal(await page.locator("main img, main script").count(), 0);
    await redis.call("XSCHEDULE", "ADD", "parcels", "reminder-42", "IN", 3_600_000, "job", "remind");
    await tab("Scheduled").click();
    await sees(row("Scheduled jobs", "leap-day"), "cron 30 2 29 2 * Europe/Berlin");
    await perform(card("Scheduled jobs"), "Cancel by token…", "Cancel the timer", "Cancelled timer reminder-42", { token: "reminder-42" });
    await perform(row("Scheduled jobs", "leap-day"), "Cancel…", "Cancel the timer", "Cancelled timer leap-day");
    assert.equal(await redis.call("XSCHEDULE", "LEN", "parcels"), 0);
    await tab("Keys").click();
    await perform(row("Keys", "bob"), "Retry now…", "Retry now", "Gave back 1 entry");
    await perform(row("Keys", HOSTILE), "Resume…", "Resume", "Resumed key");
    await expectParcels("b1", "c1");
    await perform(row("Keys", "ann"), "Replay…", "Replay", "Replayed 1 dead letter");
    await expectParcels("a1");
  },

  async "sets priorities and a filter, and looks up a key"() {
    await tab("Policy").click();
    const selection = { "priority-field": "urgency", "priority-ratio": "0", filter: "job=ship:*,return" };
    await perform(card("Policy"), "Edit…", "Save", "filter from unset to job=ship:*,return", selection, "edit-selection");
    for (const [customer, job, urgency] of [["eve", "ship:1", 5], ["fay", "return", 1], ["gus", "audit", 1]]) {
      await redis.xadd("parcels", "*", "customer", customer, "job", job, "urgency", urgency);
    }
    await perform(card("Policy"), "Edit…", "Save", "dead-letter from {parcels}:dead to unset.", { "dead-letter": "" });
    await sees(card("Policy"), "strict");
    await sees(card("Policy"), /^Skipped by the filter1$/);
    await sees(card("Policy"), /^Queued at priority 11$/);
    await tab("Keys").click();
    await row("Keys", "eve").waitFor();
    await find("Find a key", "fay");
    await row("Keys", "eve").waitFor({ state: "detached" });
    await sees(row("Keys", "fay"), "ready");
    await look("priorities");
  },

  async "finds entries, and cancels and continues the search"() {
    await redis.eval("for n = 1, 24000 do redis.call('XADD', KEYS[1], 1700000000000 + n * 1000, 'order', n % 19000) end", 1, "archive");
    await page.goto(`${origin}/console/#/stream?key=archive`);
    const search = card("Find entries");
    // Holds back every request after the first, so that the search is still running when it is cancelled.
    const isLaterPart = ({ pathname, searchParams }) => pathname.endsWith("/search") && searchParams.has("max");
    await page.route(isLaterPart, () => {});
    await search.getByLabel("Field and value").fill("order=4711");
    await click(search, "Find");
    await sees(search, /Searching: found \d in [1-9]/);
    await look("search");
    await click(search, "Cancel");
    await sees(search, "Stopped");
    await page.unroute(isLaterPart);
    await click(search, "Continue");
    await sees(search, "Finished: found 2 in 24,000 entries");
    await search.getByLabel("From").fill(new Date(1_700_023_001_000).toISOString());
    await click(search, "Find");
    await sees(search, "Finished: found 1 in 1,000 entries");
    await row("Find entries", "1700023711000-0").waitFor();
  },

  async "opens a chart with the node's history"() {
    await page.goto(`${origin}/console/#/group?key=orders&group=billing&tab=charts`);
    const samples = () => page.evaluate(async () => (await (await import("./api.js")).get("history", { key: "orders", group: "billing" })).samples);
    while ((await samples()).length === 0) await sleep(200);
    const [{ ms }] = await samples();
    await page.reload();
    await page.getByRole("img", { name: `Backlog of the group since ${new Date(ms).toLocaleTimeString("en-GB")}` }).waitFor();
    await look("history");
    await page.goto(`${origin}/console/#/stream?key=mail`);
  },

  async "limits a restricted user"() {
    await click(page, "Log out");
    await logIn("viewer", "viewer-secret");
    await sees(page.getByRole("alert"), "no such stream that this user may read");
    await openStream("", "orders");
    assert.equal(await page.getByRole("link", { name: "Cluster" }).count(), 0);
    await card("Groups").getByRole("link").click();
    await tab("Consumers").click();
    await click(row("Consumers", "worker-1"), "Delete…");
    await sees(dialog, "NOPERM");
    await look("restricted");
    await redis.acl("DELUSER", "viewer");
    await page.getByLabel("Password").waitFor();
  },

  async "watches a failover"() {
    await logIn("default", "secret");
    await page.getByRole("link", { name: "Cluster" }).click();
    await sees(card("Shards"), "n3 leader");
    process.kill(victim, "SIGKILL");
    await sees(card("Events"), "Node n3 is down");
    await sees(card("Events"), /Shard \d is now led by n[12]/);
    await sees(page, "Degraded");
    await look("failover");
    await page.route("**/api/**", (route) => route.abort());
    const other = await page.getByRole("link", { name: "Open n2" }).getAttribute("href");
    assert.equal(new URL(other).port, String(adminPort + 1));
  },
};

await run(seed, steps);

const { afterAll, beforeAll, expect, test } = require("@jest/globals");
const Redis = require("ioredis");
const request = require("supertest");
const { startWeir } = require("weir-queue/testing");

const TIMEOUT_MS = 60_000;
let weir, redis, app, queue;

beforeAll(async () => {
  weir = await startWeir();
  redis = new Redis(weir.url);
  process.env.WEIR_URL = weir.url;
  app = require("./app");
  queue = require("./tasks").queue;
}, TIMEOUT_MS);

afterAll(async () => {
  redis.disconnect();
  await queue.close();
  await weir.stop();
}, TIMEOUT_MS);

test(
  "a repeated request invites once",
  async () => {
    await request(app).post("/invites").send(["ann@example.com"]).expect(202);
    await request(app).post("/invites").send(["ann@example.com"]).expect(202);

    await queue.run({ drain: true });

    expect(await redis.lrange("outbox", 0, -1)).toEqual(["ann@example.com"]);
  },
  TIMEOUT_MS,
);

// Unit tests of the TypeScript library's protocol code. test_typescript.py runs them.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { asMap } from "../../../client/typescript/dist/connection.js";
import { ServerError } from "../../../client/typescript/dist/errors.js";
import { Decoder, encode } from "../../../client/typescript/dist/resp.js";
import { slotOf } from "../../../client/typescript/dist/slot.js";
import { Socket } from "../../../client/typescript/dist/socket.js";

test("text, numbers and bytes are encoded with their lengths in bytes", () => {
  const bytes = encode([["A", "é", Uint8Array.of(255, 0), 12], ["B", ""]]);
  assert.equal(bytes.toString("latin1"), "*4\r\n$1\r\nA\r\n$2\r\n\xc3\xa9\r\n$2\r\n\xff\0\r\n$2\r\n12\r\n*2\r\n$1\r\nB\r\n$0\r\n\r\n");
});

test("replies can be split anywhere", () => {
  const bytes = Buffer.from("+OK\r\n:-12\r\n*3\r\n*2\r\n$8\r\né\r\n😀\r\n$-1\r\n-OOM full\r\n*0\r\n*-1\r\n$0\r\n\r\n");
  const replies = ["OK", -12, [["é\r\n😀", null], new ServerError("OOM full"), []], null, ""];
  for (let size = 1; size <= bytes.length; size++) {
    const decoder = new Decoder(replies.length);
    for (let at = 0; at < bytes.length; at += size) {
      assert.equal(decoder.push(bytes.subarray(at, at + size)), at + size >= bytes.length);
    }
    assert.deepEqual(decoder.replies, replies);
  }
});

for (const [reply, message] of [
  ["-ERR max number of clients reached\r\n", /max number of clients/],
  ["HTTP/1.1 400 Bad Request\r\n", /not RESP2/],
  ["$x\r\n", /invalid integer/],
  ["+OK\r\n+OK\r\n", /more replies/],
  ["$5\r\nab", /was closed/],
  [undefined, /no reply in time/],
]) {
  test(`a node that replies ${JSON.stringify(reply)} is unavailable`, async () => {
    const server = createServer((peer) => peer.on("data", () => reply && peer.end(reply)));
    await once(server.listen(0, "127.0.0.1"), "listening");
    const socket = new Socket({ login: { db: 0 } }, { host: "127.0.0.1", port: server.unref().address().port }, false);
    await assert.rejects(socket.exchange([["PING"]], reply ? 60_000 : 100), { name: "UnavailableError", message });
    assert.equal(socket.isReady, false);
  });
}

test("slots are those of Redis Cluster", () => {
  assert.deepEqual(["123456789", "foo", "a{foo}{b}", "é"].map(slotOf), [12739, 12182, 12182, 10180]);
});

test("a field can have any name", () => {
  assert.deepEqual(Object.entries(asMap(["__proto__", "a"])), [["__proto__", "a"]]);
});

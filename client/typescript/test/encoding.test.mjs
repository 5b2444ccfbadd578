import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { encodeData } from "../dist/encoding.js";
import { Queue } from "../dist/index.js";
import { PREPARE } from "../dist/job.js";

function warnings(...documents) {
  const [queue, messages] = [randomUUID(), []];
  const log = { warn: (message) => messages.push(message.replace(`${queue}: `, "")) };
  for (const data of documents) assert.equal(encodeData(queue, data, log), JSON.stringify(data));
  return messages;
}

class Point {
  x = 1;
}

class Hidden {
  get x() {
    return 1;
  }
}

for (const [value, description] of [
  [Buffer.from("a"), "a Buffer"],
  [new Date(NaN), "an invalid Date"],
  [new Date(0), "a Date"],
  [new Float32Array(2), "of type Float32Array"],
  [new WeakMap(), "of type WeakMap"],
  [new Set([1]).values(), "of type Set Iterator"],
  [runInNewContext("new Map([[1, 2]])"), "of type Map"],
  [new Hidden(), "of type Hidden"],
  [() => 1, "a function"],
  [Symbol(), "a symbol"],
  [undefined, "undefined"],
]) {
  test(`a value that is ${description} is reported once, with its path`, () => {
    const data = { before: { deep: [{}] }, mail: { "a b": [{}, value, value] } };
    const reported = warnings(data, data).map((message) => message.split(",")[0]);
    assert.deepEqual(reported, [`data.mail["a b"][*] is ${description}`]);
  });
}

test("ordinary values cause no warning", () => {
  const objects = [
    new URL("a:b"),
    new Point(),
    Object.create(null),
    runInNewContext("({})"),
    Buffer.from("a").toJSON(),
  ];
  assert.deepEqual(warnings(null, { absent: undefined, objects, zero: 0 }), []);
});

test("endless new paths neither flood the log nor hide another kind", () => {
  assert.equal(warnings(...Array.from({ length: 100 }, (_, key) => ({ [key]: new Int8Array(1) }))).length, 20);
  assert.equal(warnings(new Int16Array(1)).length, 1);
});

test("a refusal names the path", () => {
  for (const value of [new Map(), new Set(), new Uint8Array(1), new Error(), NaN, Infinity, 1n]) {
    assert.throws(() => warnings({ a: [value] }), /^TypeError: a job's data must be JSON, .* at data\.a\[\*\]$/);
  }
  assert.throws(() => warnings(undefined), /not undefined/);
});

test("the warning about a Date in a result does not suggest a schema", () => {
  const messages = [];
  encodeData("q", { at: new Date(0) }, { warn: (message) => messages.push(message) }, "result");
  assert.deepEqual(messages, ["q: result.at is a Date, which arrives as a string; use toISOString()"]);
});

test("a Date is reported even if its object has also gone to a task with a schema", () => {
  // Nothing here connects.
  const queue = new Queue("redis://127.0.0.1:1", "q");
  const schema = { "~standard": { validate: (value) => ({ value }) } };
  const tasks = queue.tasks({ checked: { schema, handler() {} }, plain() {} });
  const data = { at: new Date(0) };
  const warningsOf = (task) => warnings(task[PREPARE](data, {})[0]);
  assert.deepEqual(warningsOf(tasks.checked), []);
  assert.match(warningsOf(tasks.plain).join(), /data\.at is a Date/);
});

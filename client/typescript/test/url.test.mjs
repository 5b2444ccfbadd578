import assert from "node:assert/strict";
import { test } from "node:test";
import { parseUrl } from "../dist/url.js";

test("hosts and paths", () => {
  const { seeds, login } = parseUrl("redis://a,[::1]:9/15");
  assert.deepEqual([seeds.map(({ host, port }) => `${host} ${port}`), login.db], [["a 6379", "::1 9"], 15]);
  assert.equal(parseUrl("redis+sentinel://a").master, "mymaster");
  const sentinel = parseUrl("redis+sentinel://a/main/2");
  assert.deepEqual([sentinel.seeds[0].port, sentinel.master, sentinel.login.db], [26379, "main", 2]);
});

test("equivalent URLs", () => {
  for (const [text, same] of [
    ["redis://u:p@s/s?x=1@a", "redis://u:p%40s%2Fs%3Fx%3D1@a"],
    ["redis://a:1?username=u&password=p@b&db=3", "redis://u:p%40b@a:1/3"],
    ["redis://u:p@a/1?db=2&password=other", "redis://u:p@a/2"],
    ["redis://a?socket_timeout=0.1&decode_responses=True&protocol=3", "redis://a"],
    ["rediss://a?ssl_cert_reqs=CERT_NONE", "rediss://a?ssl_cert_reqs=none"],
  ]) {
    assert.deepEqual(parseUrl(text), parseUrl(same));
  }
});

test("errors repeat no part of the URL", () => {
  for (const [text, part] of [
    ["http://secret", "must be redis://"],
    ["redis://a:secret", "HOST:PORT"],
    ["redis://a/secret", "path"],
    ["redis://a?db=16", "db must"],
    ["redis://a?secret=1", "unknown parameter"],
    ["redis://a?ssl_password=secret", "need rediss://"],
    ["rediss://a?ssl_ca_certs=secret", "not a file"],
    ["rediss://a?ssl_ca_path=secret", "not a directory"],
    ["rediss://a?ssl_cert_reqs=secret", "ssl_cert_reqs must"],
    ["rediss://a?ssl_min_version=secret", "ssl_min_version must"],
  ]) {
    assert.throws(
      () => parseUrl(text),
      ({ message }) => message.includes(part) && !message.includes("secret"),
    );
  }
});

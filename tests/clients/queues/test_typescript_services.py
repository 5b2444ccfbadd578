"""The TypeScript library inside a service: signals, exits, bundles and traces."""

import os
import signal
import subprocess

import pytest
from node_programs import PACKAGE, command, only_typescript, script, values, write
from programs import PATIENCE_SECONDS, until

pytestmark = only_typescript

SERVER = 'const server = (await import("node:http")).createServer().listen(0, "127.0.0.1");'
# ioredis is CommonJS, so any ES module bundle with it needs this.
BANNER = '--banner:js=import { createRequire } from "node:module"; const require = createRequire(import.meta.url);'
TRACED = """
    import { trace } from "@opentelemetry/api";
    import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
    const onEnd = (span) => emit(span.name.split(" ")[0], {
      ...span.attributes, kind: span.kind, status: span.status.code,
      id: span.spanContext().spanId, parent: span.parentSpanContext?.spanId,
    });
    new NodeTracerProvider({ spanProcessors: [{ onStart() {}, onEnd, async forceFlush() {} }] }).register();
    const tasks = q.tasks({ attempts: 1 }, {
      async first(job) {
        trace.getTracer("app").startSpan("inner").end();
        await tasks.later.add({}, { key: "k" });
        for (const name of ["fatal", "commit", "slow"]) job.add(tasks[name], {}, { key: "k" });
      },
      later(job) { if (!job.lastError) throw new RetryAfter("1ms"); },
      fatal() { throw new Fatal("no"); },
      commit: (job) => job.write("INCR", q.name),
      slow: { timeout: "50ms", handler: ({ signal }) => sleep(60_000, null, { signal }) },
    });"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "after", "status"),
    [
        (SERVER, "", -signal.SIGTERM),
        (SERVER, "server.close(); await sleep(3500);", 0),
        (SERVER + 'process.once("SIGTERM", () => {});', "await sleep(3500); server.close();", 0),
        (SERVER, "await sleep(10); await sleep(3500); server.close();", 0),
        (SERVER, "setTimeout(() => setTimeout(() => server.close(), 3500), 10);", 0),
        (SERVER + "setInterval(() => sleep(500), 100);", "await q.add({}); await q.close();", -signal.SIGTERM),
        (SERVER, "await Promise.race([0, new Promise((end) => clearTimeout(setTimeout(end)))]);", -signal.SIGTERM),
    ],
    ids=["server", "long cleanup", "own listener", "late close", "late callback", "server after cleanup", "race"],
)
def test_a_signal_ends_a_server_unless_the_program_does(app, queue, before, after, status) -> None:
    queue.add({})
    source = 'q.worker(() => { emit("start"); return sleep(300); }); emit("done", (await q.run()).done);'
    program = script(app, before + source + after)
    program.wait_for("start")
    program.process.terminate()
    assert values(program.finish(status), "done") == [1]


@pytest.mark.parametrize(
    ("before", "after", "ending"),
    [
        pytest.param(SERVER, "", "SIGTERM", id="server"),
        pytest.param(SERVER, "server.close();", 0, id="closed server"),
        pytest.param("", "", 0, id="no server", marks=pytest.mark.slow),
    ],
)
def test_a_signal_ends_a_process_of_a_node_cluster(app, queue, before: str, after: str, ending: int | str) -> None:
    queue.add({})
    source = f"""
        import cluster from "node:cluster";
        if (cluster.isPrimary) {{
          cluster.fork().on("exit", (status, signal) => emit("exit", signal ?? status));
        }} else {{
          {before}
          q.worker(() => {{ process.kill(process.pid, "SIGTERM"); return sleep(300); }});
          emit("done", (await q.run()).done);
          {after}
        }}"""
    program = script(app, source)
    until(lambda: program.process.poll() is not None or "still runs" in program.log)
    assert (values(program, "done"), values(program, "exit")) == ([1], [ending]) and "still runs" not in program.log


def test_a_child_of_a_node_cluster_does_not_start_another_cluster(app) -> None:
    """Each of those processes would start children again, without end."""
    source = """
        import cluster from "node:cluster";
        const depth = Number(process.env.DEPTH ?? 0);
        if (cluster.isPrimary) cluster.fork({ DEPTH: depth + 1 });
        else if (depth > 1) emit("nested");
        else q.worker({ processes: 1 }, () => {}), await q.run();"""
    program = script(app, source)
    until(lambda: program.process.poll() is not None or program.events("nested"))
    assert "calls cluster.fork()" in program.log


@pytest.mark.slow
def test_the_command_ends_although_a_handler_blocks_the_thread_pool(app, queue, tmp_path) -> None:
    os.mkfifo(tmp_path / "pipe")
    queue.add({})
    source = """
        import { readFile } from "node:fs/promises";
        q.worker({ timeout: "50ms", attempts: 1 }, () => readFile("pipe"));"""
    assert "blocks Node's thread pool" in command(app, source, "--drain").finish(-signal.SIGKILL).log


@pytest.mark.parametrize(
    ("file", "options", "flags"),
    [("bundle.mjs", ["--format=esm", BANNER], []), ("bundle.cjs", ["--format=cjs"], ["--processes=1"])],
)
def test_the_command_runs_and_traces_a_bundle(app, queue, tmp_path, file, options, flags) -> None:
    esbuild = [PACKAGE / "node_modules/.bin/esbuild", "--bundle", "--minify", "--platform=node", *options]
    subprocess.run([*esbuild, write(app, TRACED), f"--outfile={tmp_path / file}"], check=True)
    (tmp_path / "node_modules").unlink()
    queue.add({}, name="first", key="k")
    worker = command(app, tmp_path / file, "--drain", *flags)
    assert worker.summary() == {"done": 2, "failed": 3, "returned": 1}

    attempts, [send], created, [inner] = (values(worker, kind) for kind in ("process", "send", "create", "inner"))
    outcomes = [(span["status"], span.get("error.type")) for span in attempts]
    assert outcomes == [(0, None)] * 3 + [(2, "Fatal"), (2, "CommitFailed"), (2, "Timeout")]
    assert [span["parent"] for span in attempts[1:]] == [span["id"] for span in (send, send, *created)]
    assert inner["parent"] == send["parent"] == attempts[0]["id"]
    assert send["messaging.message.id"] == attempts[1]["messaging.message.id"]
    for span, operation, kind in [(send, "send", 3), (created[0], "create", 3), (attempts[0], "process", 4)]:
        assert span["messaging.operation.name"] == span["messaging.operation.type"] == operation
        assert (span["kind"], span["messaging.system"], span["messaging.destination.name"]) == (kind, "weir", app.name)


@pytest.mark.slow
def test_a_script_ends_after_its_worker_gave_up_although_the_thread_pool_is_blocked(app, tmp_path) -> None:
    os.mkfifo(tmp_path / "pipe")
    source = """
        import { readFile } from "node:fs/promises";
        await q.addMany(Array(200).fill({ data: 1 }));
        q.worker({ timeout: "1ms", concurrency: 50, backoff: "1h", lease: "1s" }, () => readFile("pipe"));
        await q.run();"""
    assert "ERROR stopping:" in script(app, source).finish(-signal.SIGKILL).log


@pytest.mark.slow
@pytest.mark.parametrize("address", ['0, "127.0.0.1"', '"http.sock"'], ids=["tcp", "unix"])
def test_a_signal_ends_a_server_whose_cleanup_first_uses_a_piped_output(app, queue, address) -> None:
    queue.add({})
    source = f"""
        (await import("node:http")).createServer().listen({address});
        q.worker(() => process.kill(process.pid));
        await q.run();
        console.log("stopped");"""
    env = {**os.environ, "URL": app.config["url"], "QUEUE": app.name}
    words = ["node", write(app, source)]
    ended = subprocess.run(words, cwd=app.directory, env=env, capture_output=True, timeout=PATIENCE_SECONDS, check=False)
    assert (ended.returncode, ended.stdout) == (-signal.SIGTERM, b"stopped\n")

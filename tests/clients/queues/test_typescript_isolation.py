"""In the TypeScript library, a job that hangs or crashes costs other jobs nothing."""

import os
import signal

import pytest
from node_programs import command, has_ended, only_typescript, script, values
from programs import PATIENCE_SECONDS, crash_twice, entries, until
from weir_queue import NewJob, Queue

pytestmark = only_typescript


def errors(db, name: str) -> dict[str, str]:
    return {letter["name"]: letter["dead-error"].split("\n")[0] for letter in entries(db, f"{{{name}}}:dead")}


@pytest.mark.parametrize("keys", [[None] * 3, "abc"])
def test_later_jobs_run_after_handlers_have_hung(app, queue, keys) -> None:
    queue.add_many([*(NewJob("hang", key=key) for key in keys), NewJob("healthy")])
    source = 'q.worker({ timeout: "50ms", lease: "1h" }, ({ data }) => (data === "hang" ? hang() : emit(data)));'
    command(app, source).wait_for("healthy")


@pytest.mark.slow
def test_a_worker_with_too_many_hung_handlers_ends_with_an_error(app, queue) -> None:
    queue.add_many(NewJob({}) for _ in range(200))
    worker = command(app, 'q.worker({ timeout: "1ms", lease: "1s", concurrency: 60 }, hang);')
    assert "cancelled handlers have not returned" in worker.finish(status=1).log


@pytest.mark.slow
def test_a_worker_whose_event_loop_stays_blocked_ends(app, queue) -> None:
    queue.add({})
    worker = command(app, 'q.worker({ timeout: "1ms", lease: "2s" }, block);')
    assert "has blocked the event loop" in worker.finish(status=-signal.SIGKILL).log


@pytest.mark.parametrize("flags", [[], ["--processes=1"]])
def test_the_async_context_of_a_job_ends_with_it(app, queue, flags) -> None:
    queue.add_many(NewJob(number) for number in range(5))
    source = """
        const user = new (await import("node:async_hooks")).AsyncLocalStorage();
        q.worker({ concurrency: 2 }, (job) => { emit("user", user.getStore()); user.enterWith(job.data); });"""
    assert values(command(app, source, "--drain", *flags).finish(), "user") == [None] * 5


@pytest.mark.slow
def test_only_the_job_that_crashes_the_process_dies(app, db, queue, url) -> None:
    with Queue(url, f"{app.name}-2") as other:
        for each in (queue, other):
            each.add_many(NewJob({}, name="healthy") for _ in range(4))
    queue.add({}, name="culprit")
    source = """
        for (const each of [q, new Queue(process.env.URL, `${q.name}-2`)]) {
          each.tasks({ concurrency: 8, attempts: 3, lease: "3s", backoff: "0s" }, {
            healthy: (job) => sleep(job.attempt === 1 ? 2000 : 200),
            culprit: () => sleep(100).then(crash),
          });
        }"""
    statuses = [command(app, source, "--drain").process.wait(PATIENCE_SECONDS) for _ in range(5)]
    assert statuses == [-signal.SIGKILL] * 4 + [0]
    assert (list(errors(db, app.name)), errors(db, other.name)) == (["culprit"], {})
    assert errors(db, app.name)["culprit"].startswith("LeaseExpired:")


@pytest.mark.slow
def test_many_suspects_pass_a_long_one_and_an_idle_queue(app, db, queue) -> None:
    app.drain(backoff="0s")
    queue.add_many([NewJob({}, name="long"), *(NewJob({}, name="short") for _ in range(500))])
    crash_twice(db, app.name, 501)
    source = """
        let running = 0;
        new Queue(process.env.URL, `${q.name}-2`).worker(() => {});
        q.tasks({ concurrency: 8 }, { long: hang, async short() { running++; await sleep(1); emit("ran", running--); } });"""
    assert {event["value"] for event in command(app, source).wait_for("ran", 500)} == {1}


@pytest.mark.slow
def test_a_suspect_passes_last_attempts_that_wait_for_a_long_one(app, db, queue) -> None:
    app.drain(backoff="0s")
    queue.add_many(NewJob({}, name=name) for name in ["long", *["last"] * 100, "short"])
    crash_twice(db, app.name, 102)
    db("XGROUP", "POLICY", app.name, "workers", "RATE", 20, "1h")
    source = """
        q.tasks({ concurrency: 8 }, { long: hang, last: { attempts: 2, handler: crash }, short: () => emit("ran") });"""
    command(app, source).wait_for("ran")


def test_a_child_that_crashes_or_times_out_fails_only_its_job(app, db, queue) -> None:
    queue.add_many(NewJob({}, name=name) for bad in ("crash", "exit", "stray", "block") for name in (bad, "count"))
    source = """
        q.tasks({ attempts: 1 }, {
          crash,
          exit: () => process.exit(0),
          stray: () => void Promise.reject(new Error("unhandled")),
          block: { timeout: "200ms", handler: block },
          count: (job) => job.write("APPEND", `${q.name}:count`, Buffer.from("é")),
        });
        q.onDeadJob((dead) => emit("dead", dead.name));"""
    worker = command(app, source, "--drain", "--processes=2")
    assert worker.summary() == {"done": 8, "failed": 4}
    assert set(values(worker, "dead")) == {"crash", "exit", "stray", "block"}
    assert db("GET", f"{app.name}:count") == "éééé"
    assert errors(db, app.name) == {
        "crash": "Crashed: the child process was killed by SIGKILL",
        "exit": "Crashed: the child process exited with status 0",
        "stray": "Crashed: the child process exited with status 1 after Error: unhandled",
        "block": "Timeout: the handler took over 0.2s",
    }


@pytest.mark.parametrize(("limit", "jobs"), [("maxJobsPerChild: 2", 2), ('maxMemoryPerChild: "1mb"', 1)])
def test_children_are_replaced_and_run_the_hooks(app, limit, jobs) -> None:
    source = f"""
        if (!isChildProcess) await q.addMany(Array({jobs + 1}).fill({{ data: {{}} }}));
        q.onStart(() => emit("step", "start"));
        q.onStop(() => emit("step", "stop"));
        q.worker({{ processes: 1, {limit} }}, () => emit("step", "job"));
        emit("done", (await q.run({{ drain: true }})).done);"""
    program = script(app, source).finish()
    assert values(program, "step")[: jobs + 5] == ["start", *["job"] * jobs, "stop", "start", "job", "stop"]
    assert values(program, "done") == [jobs + 1]


def test_a_child_that_dies_between_jobs_costs_no_attempt(app, queue) -> None:
    worker = command(app, 'q.worker({ processes: 1 }, (job) => (job.data ? q.stop() : emit("ran")));')
    queue.add(False)
    until(lambda: worker.events("ran") and not queue.counts().running)
    os.kill(worker.events("ran")[0]["pid"], signal.SIGKILL)
    queue.add(True)
    assert worker.summary() == {"done": 2}


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_blocked_child_and_its_subprocess_end_with_the_parent(app, queue, number) -> None:
    queue.add({})
    source = """
        import { spawn } from "node:child_process";
        q.worker({ processes: 1 }, () => { emit("start", spawn("sleep", ["600"]).pid); block(); });"""
    worker = command(app, source, "--grace=0s")
    [start] = worker.wait_for("start")
    os.kill(start["pid"], signal.SIGTERM)
    worker.process.send_signal(number)
    until(lambda: has_ended(start["pid"]) and has_ended(start["value"]))
    assert number == signal.SIGKILL or worker.summary() == {"returned": 1}


@pytest.mark.parametrize("flags", [[], ["--processes=1"]])
def test_a_failed_start_ends_the_worker_and_takes_no_job(app, queue, flags) -> None:
    queue.add({})
    worker = command(app, 'q.onStart(() => Promise.reject(new Error("no database"))); q.worker(crash);', *flags)
    assert "Error: no database" in worker.finish(status=1).log
    assert queue.counts().waiting == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        """const server = createServer().listen(process.env.USED_PORT ?? 0, "127.0.0.1");
        server.on("listening", () => (process.env.USED_PORT = server.address().port));""",
        'if (isChildProcess) process.on("message", crash);',
    ],
    ids=["port in use", "later"],
)
def test_children_that_die_before_their_first_job_end_the_worker_and_cost_no_attempt(app, queue, fault) -> None:
    queue.add({})
    source = f"""
        import {{ createServer }} from "node:http";
        {fault}
        q.worker({{ processes: 1, attempts: 1 }}, () => {{}});
        await q.run({{ drain: true, grace: "1h" }});
        process.exit();"""
    assert "a child process failed to start" in script(app, source).finish(status=1).log
    assert queue.counts().dead == 0


@pytest.mark.slow
def test_a_program_outlives_a_blocked_event_loop(app, queue) -> None:
    queue.add({})
    source = """
        import { existsSync } from "node:fs";
        q.worker({ timeout: "1ms", lease: "2s", attempts: 1 }, () => {
          while (!existsSync("released")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
        });
        await q.run({ drain: true });"""
    program = script(app, source)
    until(lambda: "exitIfBlocked" in program.log)
    (app.directory / "released").touch()
    program.finish()


def test_children_run_their_jobs_at_the_same_time_and_end_with_the_parent(app, queue) -> None:
    queue.add_many([NewJob(1)] * 2)
    # A thread of Node cannot start once the working directory is gone, as after a deploy.
    source = """
        import { mkdtempSync, rmdirSync } from "node:fs";
        q.worker(() => { process.chdir(mkdtempSync("job")); rmdirSync(process.cwd()); emit("job"); block(); });"""
    worker = command(app, source, "--processes=2")
    children = {event["pid"] for event in worker.wait_for("job", 2)}
    assert len(children) == 2
    worker.process.kill()
    until(lambda: all(map(has_ended, children)))


def test_children_get_the_arguments_that_the_program_has_consumed(app, queue) -> None:
    queue.add({})
    source = 'const words = process.argv.splice(3); q.worker(() => emit("drains", words.includes("--drain")));'
    assert values(command(app, source, "--drain", "--processes=1").finish(), "drains") == [True]


@pytest.mark.slow
def test_a_worker_without_a_timeout_may_block_beside_one_with_a_timeout(app, queue) -> None:
    queue.add({})
    source = """
        import { existsSync } from "node:fs";
        const started = new Promise((resolve) => {
          q.worker({ group: "timed", timeout: "1ms", lease: "2s", attempts: 1 }, () => hang(resolve()));
        });
        q.worker({ lease: "2s" }, async () => {
          await started;
          while (!existsSync("released")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
        });"""
    worker = command(app, source, "--drain")
    until(lambda: "weir-queue: " in worker.log)
    (app.directory / "released").touch()
    assert worker.summary()["done"] == 1


def test_a_child_that_has_timed_out_ends_before_its_job_runs_again(app, queue) -> None:
    """The handler reacts to its signal but leaves a query running, for which `onStop` waits."""
    job = queue.submit({})
    source = """
        const { once } = await import("node:events");
        let query;
        q.onStop(() => query);
        q.worker({ processes: 2, timeout: "1s", attempts: 2, backoff: "0s" }, async (job) => {
          emit("attempt", job.attempt);
          if (job.attempt === 2) return sleep(200, "second");
          query = (async () => { for (;;) emit("attempt", await sleep(20, 1)); })();
          await once(job.signal, "abort");
          emit("signalled");
          return "first";
        });"""
    worker = command(app, source, "--drain").finish()
    attempts = values(worker, "attempt")
    assert attempts == sorted(attempts) and worker.events("signalled")
    assert job.result("0s") == "second"


@pytest.mark.parametrize("cause", ["shutdown", "timeout and shutdown", "cancel"])
def test_a_job_is_kept_until_its_cancelled_child_has_ended(app, queue, cause) -> None:
    """Work that the handler has left running could otherwise overlap the next attempt, or the next job of the key."""
    job = queue.submit({}, timeout="200ms" if "timeout" in cause else None)
    source = """
        const { once } = await import("node:events");
        let isCancelled = false;
        q.onStop(async () => {
          if (!isCancelled) return;
          await sleep(500);
          emit("held", (await q.counts()).running);
        });
        q.worker({ processes: 1, backoff: "1h" }, async (job) => {
          emit("start");
          await once(job.signal, "abort");
          isCancelled = true;
          emit("signalled");
        });"""
    worker = command(app, source, "--grace=0s")
    worker.wait_for("signalled" if "timeout" in cause else "start")
    if cause == "cancel":
        job.cancel()
    else:
        worker.process.send_signal(signal.SIGTERM)
    worker.wait_for("held")
    assert values(worker, "held") == [1]
    until(lambda: queue.counts().running == 0)

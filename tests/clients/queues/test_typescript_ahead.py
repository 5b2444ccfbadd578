"""Taking ahead in the TypeScript library, where a handler can block the loop that sends results."""

import asyncio
import re
import threading

import pytest
from node_programs import command, only_typescript, script, values
from programs import until
from weir_queue import NewJob

pytestmark = only_typescript

# The job with an amendment blocks until the file `go` exists. Results alternate between all kinds of command.
BLOCKING = """
    const { existsSync } = await import("node:fs");
    q.worker(OPTIONS, ({ data: { n, amendment }, write, attempt }) => {
      emit("ran", [n, attempt]);
      if (existsSync(amendment)) {
        emit("blocked");
        while (!existsSync("go")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      }
      if (n % 2) write("RPUSH", `${q.name}:commits`, Buffer.from(String(n)));
      return n % 4 < 2 ? undefined : n;
    });"""


@pytest.mark.parametrize(("options", "keys"), [("{ takeAhead: true }", 0), ("{ runs: true, concurrency: 4 }", 1)])
def test_a_blocked_event_loop_holds_only_the_job_that_blocks_it(app, backlog, queue, tmp_path, options, keys) -> None:
    app.config["url"] = backlog.url
    worker = command(app, BLOCKING.replace("OPTIONS", f'{{ lease: "1h", ...{options} }}'))
    with backlog.intercept(worker, keys=keys) as blocking:
        backlog.amend(blocking)
    worker.wait_for("blocked")
    finished = [number for number, _ in values(worker, "ran")[:-1]]
    until(lambda: queue.counts().running == 1)
    assert backlog.unfinished() == backlog.size - len(finished)
    (tmp_path / "go").touch()
    assert backlog.finish(worker) == {"done": backlog.size}
    assert sorted(values(worker, "ran")) == [[number, 1] for number in backlog.numbers()]
    assert (backlog.commits() if keys else sorted(backlog.commits())) == backlog.numbers()[1::2]


def test_a_reply_that_a_blocked_event_loop_cannot_read_is_returned(app, backlog, queue) -> None:
    app.config["url"] = backlog.url
    source = """
        process.stdin.on("data", () => { emit("blocked"); block(); });
        q.worker({ takeAhead: true, lease: "1h" }, () => emit("ran"));"""
    worker = command(app, source)
    with backlog.intercept(worker):
        worker.send("block")
        worker.wait_for("blocked")
    until(lambda: queue.counts().running == 0)
    assert backlog.unfinished() == backlog.size - len(worker.events("ran"))


def test_a_rescued_take_is_repeated_before_the_next_token(app, backlog) -> None:
    """The thread's repeat arrives late. After a newer take, it would get a job that nobody knows about."""
    tokens, go, was_repeated = [], app.directory / "go", threading.Event()

    async def request(data: bytes) -> bytes:
        if not go.exists() and b"SUSPECTS\r\n$1\r\n0\r\n$5\r\nBLOCK\r\n$1\r\n1\r\n" in data:
            go.touch()
            await asyncio.sleep(0.5)
            was_repeated.set()
        tokens.extend(re.findall(rb"TOKEN\r\n\S+\r\n(\S+)", data))
        return data

    backlog.link.request, app.config["url"] = request, backlog.url
    source = """
        const { existsSync } = await import("node:fs");
        process.stdin.once("data", () => {
          emit("blocked");
          while (!existsSync("go")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
        });
        q.worker({ takeAhead: true, lease: "1h" }, () => {});"""
    worker = command(app, source)
    with backlog.intercept(worker):
        worker.send("block")
        worker.wait_for("blocked")
    until(was_repeated.is_set)
    assert backlog.finish(worker) == {"done": backlog.size}
    assert tokens == sorted(tokens, key=tokens.index)


def test_runs_pass_through_child_processes(app, db, queue) -> None:
    queue.add_many(NewJob(number, key="one") for number in range(100))
    source = 'q.worker({ runs: true, processes: 2 }, (job) => job.write("RPUSH", "order", job.data));'
    assert command(app, source, "--drain").summary() == {"done": 100}
    assert db("LRANGE", "order", 0, -1) == list(map(str, range(100)))


def test_an_idle_worker_has_only_the_timer_of_its_take(app) -> None:
    source = """
        let timers = 0;
        q.worker(() => {});
        const run = q.run();
        const { createHook } = await import("node:async_hooks");
        createHook({ init: (_, type) => void (timers += type === "Timeout") }).enable();
        do {
          timers = 0;
          await sleep(300);
        } while (timers > 1);
        q.stop();
        await run;"""
    script(app, source).finish()


@pytest.mark.parametrize(
    "body",
    [
        pytest.param("Promise.allSettled(jobs.map(handle))", id="settled"),
        pytest.param("Promise.all(jobs.reverse().map((job) => handle(job).catch((error) => error)))", id="reordered"),
        pytest.param("Promise.allSettled(jobs.splice(0).reverse().map(handle))", id="emptied"),
        pytest.param("jobs.map((job) => handle(job).catch((error) => error))", id="promises"),
    ],
)
def test_a_failure_in_a_batch_reaches_its_own_job(app, queue, body) -> None:
    bad, good = queue.submit("bad"), queue.submit("good")
    source = """
        const handle = async ({ data }) => (data === "bad" ? Promise.reject(new Fatal("no")) : data);
        q.batchWorker({ backoff: "0s" }, (jobs) => BODY);"""
    command(app, source.replace("BODY", body), "--drain").finish()
    assert (bad.status().state, good.status().result) == ("dead", "good")


def test_each_hung_retry_of_a_batch_counts_as_a_handler(app, queue) -> None:
    queue.add_many(map(NewJob, range(120)))
    options = '{ size: 120, concurrency: 60, timeout: "10ms", backoff: "0s", lease: "1s", attempts: 3 }'
    worker = command(app, f"q.batchWorker({options}, hang);", "--drain")
    worker.finish(1)
    assert "cancelled handlers have not returned" in worker.log


def test_a_stop_ends_every_run_of_a_worker(app) -> None:
    source = """
        let started = 0;
        q.worker(async () => {
          for (started++; started < 2; ) await sleep(5);
          q.stop();
        });
        await Promise.all([q.add(1), q.add(2), q.run(), q.run()]);"""
    script(app, source).finish()

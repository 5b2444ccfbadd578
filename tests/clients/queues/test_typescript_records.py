"""Job records with the TypeScript library's tasks, shared transactions and child processes."""

import re

from node_programs import command, only_typescript, script, values
from programs import entries, until
from weir_queue import NewJob

pytestmark = only_typescript


def test_a_task_submits_to_its_group_and_its_result_passes_the_middleware(app) -> None:
    source = """
        import { z } from "zod";
        q.middleware(async (job, next) => { await next(); return "ignored"; });
        const tasks = q.tasks({ group: "g", concurrency: 8 }, {
          time: { schema: z.object({ at: z.coerce.date() }), handler: (job) => job.data.at.getTime() },
          chain: (job) => job.submit(tasks.time, { at: new Date(-1) }).id,
        });
        const jobs = await tasks.time.submitMany(Array.from({ length: 120 }, (_, at) => ({ data: { at } })));
        const chain = await tasks.chain.submit();
        const results = Promise.all([...jobs, jobs[0]].map((job) => job.result({ timeout: "365d" })));
        await q.run({ drain: true });
        emit("results", [...(await results), await q.job(await chain.result()).result()]);"""
    assert values(script(app, source).finish(), "results") == [[*range(120), 0, -1]]


def test_concurrent_calls_keep_their_order_and_an_unknown_input_fails_only_its_own(app, db) -> None:
    source = """
        const calls = await Promise.allSettled([
          q.add(1),
          q.submit(0, { after: ["invented"] }),
          q.submit(2, { id: "a" }),
          q.submitMany([{ data: 0 }, { data: 0, after: ["invented"] }]),
          q.submit(0, { after: ["invented"] }),
          q.submitMany([{ data: 3, id: "b" }, { data: 0, after: ["a", "b"] }]),
          q.add(4),
        ]);
        emit("codes", calls.map(({ reason }) => reason?.code ?? "ok").join(" "));"""
    assert values(script(app, source).finish(), "codes") == ["ok NOJOB ok NOJOB NOJOB ok ok"]
    assert [entry["data"] for entry in entries(db, app.name)] == ["1", "2", "3", "4"]


def test_a_forbidden_submission_does_not_fail_concurrent_adds(app, db, url) -> None:
    db("ACL", "SETUSER", "only-adds", "on", ">secret", "~*", "+@all", "-xsubmit")
    source = f"""
        const own = new Queue({url.replace("//", "//only-adds:secret@")!r}, {app.name!r});
        const calls = await Promise.allSettled([own.add(1), own.submit(0), own.add(2)]);
        emit("codes", calls.map((call) => call.reason?.code ?? call.status).join(" "));"""
    assert values(script(app, source).finish(), "codes") == ["fulfilled NOPERM fulfilled"]
    assert [entry["data"] for entry in entries(db, app.name)] == ["1", "2"]


def test_a_handler_cannot_wait_for_a_result(app, queue) -> None:
    source = """
        const wait = () => q.job("invented").result().catch((error) => emit("error", error.message));
        q.middleware((job, next) => wait().then(next));
        q.worker(wait);"""
    queue.add({})
    errors = values(command(app, source, "--drain").finish(), "error")
    assert ["inside a handler" in error for error in errors] == [True, True]


def test_a_child_reports_progress_while_it_computes_and_is_killed_by_a_cancellation(app, queue) -> None:
    source = """
        q.tasks({ lease: "1h" }, {
          blocks(job) { job.progress(1); job.progress(2); block(); },
          floods(job) { for (let n = 1; n <= 10_000; n++) job.progress(n); return hang(); },
        });"""
    jobs = [queue.submit({}, name=name) for name in ("blocks", "floods")]
    worker = command(app, source, "--drain", "--processes=2")
    until(lambda: [job.status().progress for job in jobs] == [2, 10_000])
    assert [job.cancel() for job in jobs] == ["cancelling"] * 2
    assert worker.summary() == {"returned": 2}
    assert [job.status().state for job in jobs] == ["cancelled"] * 2


def test_an_entry_without_a_record_fails_only_if_its_handler_reads_the_inputs(app, db, queue) -> None:
    for name in ("copies", "reads"):
        db("XADD", app.name, "*", "name", name, "after", 2)
    command(app, "q.tasks({ copies: (job) => ({ ...job }), reads: (job) => job.inputs });", "--drain").finish()
    [dead] = queue.jobs("dead")
    assert dead.name == "reads" and "has no inputs" in dead.error


def test_results_share_a_command_and_a_refused_one_fails_alone(app, db, queue) -> None:
    source = 'q.worker({ concurrency: 50, lease: "1h" }, (job) => "x".repeat(job.data));'
    db("CONFIG", "RESETSTAT")
    jobs = queue.submit_many(map(NewJob, range(50)))
    assert command(app, source, "--drain").summary() == {"done": 50}
    assert int(re.search(r"cmdstat_xsettle:calls=(\d+)", db("INFO", "commandstats"))[1]) < 50

    db("XSUBMIT", app.name, "workers", "full", "NOTE", "n", "x" * ((1 << 20) - 100), "FIELDS", 1, "data", 200)
    jobs.append(queue.submit(50))
    assert command(app, source, "--drain").summary() == {"done": 1, "failed": 1}
    assert [len(job.result()) for job in jobs] == list(range(51))


def test_dates_and_the_callback_of_another_group(app):
    source = """
    q.onDeadJob((dead) => emit("dead", dead.recordId));
    const schema = { "~standard": { validate: (value) => ({ value }) } };
    const fail = () => { throw new Fatal("no"); };
    const tasks = q.tasks({ group: "mail" }, { plain: fail, parsed: { schema, handler: fail } });
    await tasks.parsed.add({ parsed: new Date() });
    await q.submit({ at: new Date() }, { name: "plain", id: "late", delay: new Date(0) });
    await q.add({}, { delay: new Date("2099-01-02") });
    emit("due", (await q.jobs("scheduled"))[0].due);
    await q.run({ drain: true });
    """
    program = script(app, source).finish()
    assert (values(program, "dead"), values(program, "due")) == ([None, "late"], ["2099-01-02T00:00:00.000Z"])
    assert "data.at is a Date" in program.log and "data.parsed" not in program.log


def test_a_child_can_clean_up_after_a_timeout(app, queue):
    queue.add(1, timeout="100ms")
    source = 'q.worker({ attempts: 1 }, ({ signal }) => sleep(3e6, 0, { signal }).finally(() => emit("finally")));'
    assert len(command(app, source, "--drain", "--processes=1").finish().events("finally")) == 1

"""Tasks, middleware and the callback for dead jobs in the TypeScript library."""

from node_programs import command, only_typescript, script, values
from programs import entries
from weir_queue import NewJob

pytestmark = only_typescript


def test_tasks_share_the_order_of_a_key_inside_their_middleware(app, db) -> None:
    source = """
        import { z } from "zod";
        q.middleware(async (job, next) => { emit("step", job.name); await next(); emit("step", "end"); });
        q.middleware((job, next) => { emit("step", "inner"); return next(); });
        const tasks = q.tasks({ concurrency: 4, attempts: 1 }, {
          first: (job) => sleep(50).then(() => job.add(tasks.dated, { at: new Date(2) }, { key: "k" })),
          dated: { schema: z.object({ at: z.coerce.date() }), handler: (job) => emit("step", job.data.at.getTime()) },
        });
        await tasks.first.add({}, { key: "k" });
        await q.tasks().dated.addMany([new Date(1), "never"].map((at) => ({ data: { at }, key: "k" })));
        await tasks.first.schedule("daily", {}, { every: "1d", overlap: "skip" });"""
    steps = values(command(app, source, "--drain").finish(), "step")
    assert " ".join(map(str, steps)) == "first inner end dated inner 1 end dated inner dated inner 2 end"
    assert "task dated: data.at:" in entries(db, f"{{{app.name}}}:dead")[0]["dead-error"]
    [(_, _, fields, rule)] = db("XSCHEDULE", "LIST", app.name, "WITHREPEAT")
    assert "first" in fields and rule["overlap"] == "skip"


def test_a_task_has_its_own_attempts_however_they_end(app, db, queue) -> None:
    app.drain(attempts=3, backoff="0s")
    queue.add_many(NewJob({}, name=name, key="k") for name in ("crashed", "limited", "plain", "commit"))
    db("XTAKE", app.name, "workers", "crashed")
    db("XGROUP", "DELCONSUMER", app.name, "workers", "crashed")
    source = """
        const handler = (job) => { emit(job.name, job.isLastAttempt); throw new Error("failed"); };
        q.tasks({
          crashed: { attempts: 1, handler },
          limited: { attempts: 2, handler },
          plain: { attempts: 4, handler },
          commit: { attempts: 1, handler: (job) => job.write("INCR", q.name) },
        });
        q.onDeadJob((dead) => { emit("dead", dead.error.split(":")[0]); emit("reason", dead.reason); });
        q.onStop(async () => (await q.jobs("dead")).forEach((job) => emit("listed", job.reason)));"""
    worker = command(app, source, "--drain").finish()
    lasts = [values(worker, name) for name in ("crashed", "limited", "plain")]
    assert lasts == [[], [False, True], [False, False, True]]
    assert values(worker, "dead") == ["LeaseExpired", "Error", "Error", "CommitFailed"]
    dead, reasons = queue.jobs("dead"), ["ack-timeout", "nack", "nack", "nack"]
    assert values(worker, "reason") == values(worker, "listed") == [job.reason for job in dead] == reasons
    assert dead[1].error.startswith("Error: failed (the task has used 2 of 2 attempts)\n")
    assert [letter["dead-reason"] for letter in entries(db, f"{{{app.name}}}:dead")] == ["fatal", "nack", "nack", "nack"]
    assert "plain gets only its group's 3 attempts" in worker.log


def test_an_unknown_task_waits_for_a_worker_that_knows_it(app, db, queue) -> None:
    unknown, *_ = queue.add_many([NewJob({}, name="toString", key="k"), NewJob({}, name="old", key="k")])
    queue.add({}, name="old")
    old = command(app, "q.tasks({ attempts: 1 }, { old() {} });", "--drain")
    assert old.summary()["done"] == old.log.count("unknown task toString") == 1
    assert db("XINFO", "ENTRY", app.name, "workers", unknown)["error"] == "UnknownTask: toString"
    assert command(app, "q.tasks({ old() {}, toString() {} });", "--drain").summary() == {"done": 2}


def test_a_worker_leaves_other_names_to_others_until_it_drops_them(app, db, queue) -> None:
    app.drain(group="g", names=["a*", "b"])
    queue.add_many(NewJob({}, name=name) for name in ("b", "ab"))
    assert [event["name"] for event in app.drain(group="g", names=["a*"]).events("start")] == ["ab"]
    app.drain(group="g", names=["a*"], drop_names=["b"])
    assert db("XINFO", "POLICY", app.name, "g")["filter"] == ["a*"]


def test_the_callback_gets_earlier_deaths_of_its_group_and_leaves_the_letters(app, db, queue) -> None:
    job = queue.add({"n": 1}, name="mail", key="k")
    db("XADD", app.name, "*", "data", "{not json", "key", "k")
    source = 'for (const group of "ab") q.worker({ group }, () => { throw new Fatal(group); });'
    command(app, source, "--drain").finish()
    source = """
        let calls = 0;
        q.onDeadJob({ group: "b", backoff: "0s" }, (dead) => { if (!calls++) throw new Error(); emit("dead", dead); });
        await q.run({ drain: true });"""
    first, second = values(script(app, source).finish(), "dead")
    assert first.pop("error").startswith("Fatal: b")
    assert first == {"id": job, "name": "mail", "key": "k", "data": {"n": 1}, "reason": "fatal", "attempts": 1}
    assert (second["data"], queue.counts().dead) == ("{not json", 4)


def test_the_arguments_of_bullmq_cause_one_warning(app) -> None:
    source = 'await q.add("text"); console.error("mark"); for (const id of [1, 2]) await q.add("mail", { id });'
    assert [part.count("add(data, { name })") for part in script(app, source).finish().log.split("mark")] == [0, 1]

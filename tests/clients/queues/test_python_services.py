"""Python workers beside a web server, and with tracing."""

import signal
import sys

import pytest
from programs import PATIENCE_SECONDS
from python_programs import only_python, start
from weir_queue import Counts

pytestmark = only_python


@pytest.mark.parametrize(("number", "processes"), [(signal.SIGTERM, None), (signal.SIGINT, 1)])
def test_a_signal_finishes_the_job_and_stops_uvicorn(app, queue, number: int, processes: int | None) -> None:
    source = f"""
    import uvicorn
    q = AsyncQueue(URL, NAME)
    q.worker(lambda job: emit("job") or time.sleep(0.3), processes={processes})

    async def lifespan(scope, receive, send):
        await receive()
        worker = asyncio.create_task(q.run())
        await send(dict(type="lifespan.startup.complete"))
        await receive()
        emit("shutdown")
        await send(dict(type="lifespan.shutdown.complete"))

    uvicorn.run(lifespan, host="127.0.0.1", port=0)
    """
    queue.add(1)
    server = start(app, source, command=[sys.executable])
    server.wait_for("job")
    server.process.send_signal(number)
    server.process.wait(PATIENCE_SECONDS)
    assert server.events("shutdown")
    assert queue.counts() == Counts(0, 0, 0, 0, 0)


@pytest.mark.parametrize("flags", [[], ["--processes=1"]])
def test_spans_follow_a_job_to_its_result(app, flags: list[str]) -> None:
    source = """
    from opentelemetry import trace
    from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

    class Printer(SpanProcessor):
        def on_end(self, span):
            parent, status = span.parent and span.parent.span_id, span.status.status_code.name
            emit(span.kind.name, id=span.context.span_id, parent=parent, status=status, **span.attributes)

    trace.set_tracer_provider(TracerProvider())
    trace.get_tracer_provider().add_span_processor(Printer())
    q.configure_tasks(attempts=1)

    @q.task
    def later():
        if not current_job().last_error:
            raise RetryAfter("0s")
        trace.get_tracer("app").start_span("inner").end()

    later.add()
    q.task(hang, timeout="50ms").add()
    q.task(lambda: current_job().write("INCR", NAME), name="commit").add()
    q.task(lambda: 1 / 0, name="raise").add()
    """
    worker = start(app, source, "--drain", *flags).finish()
    sends, attempts = worker.events("PRODUCER"), worker.events("CONSUMER")
    assert [
        [(each["status"], each.get("error.type")) for each in attempts if each["parent"] == send["id"]]
        for send in sends
    ] == [[("UNSET", None)] * 2, [("ERROR", "Timeout")], [("ERROR", "CommitFailed")], [("ERROR", "ZeroDivisionError")]]
    assert worker.events("INTERNAL")[0]["parent"] in [each["id"] for each in attempts]
    for span, operation in [(sends[0], "send"), (attempts[0], "process")]:
        names = ["system", "operation.name", "operation.type", "destination.name"]
        assert [span[f"messaging.{name}"] for name in names] == ["weir", operation, operation, app.name]


@pytest.mark.parametrize("debug", [True, False])
def test_the_command_prints_each_log_line_of_django_once(app, queue, tmp_path, debug: bool) -> None:
    backend = {"BACKEND": "weir_queue.django.WeirBackend", "QUEUES": [queue.name], "OPTIONS": {"url": app.config["url"]}}
    (tmp_path / "settings.py").write_text(f"DEBUG = {debug}\nTASKS = {{'default': {backend}}}")
    source = """
    from django.tasks import task

    @task(queue_name=NAME)
    def greet(): ...

    greet.get_backend().worker(NAME)
    greet.enqueue()
    """
    log = start(app, source, "--django=settings", "--drain").finish().log
    assert [log.count(each) for each in ("state=RUNNING", "state=SUCCESSFUL", "started with")] == [1, 1, 1]


def test_the_command_runs_no_log_filter_twice(app) -> None:
    source = """
    import itertools, logging
    from weir_queue import Queue

    calls, handler, logger = itertools.count(), logging.StreamHandler(), logging.getLogger("app")
    handler.addFilter(lambda _: next(calls) % 2)
    logger.addHandler(handler)
    queue = Queue(URL, NAME)
    queue.add({})

    @queue.worker()
    def handle(job):
        for _ in range(10):
            logger.warning("sampled")
    """
    assert start(app, source, "--drain").finish().log.splitlines().count("sampled") == 5

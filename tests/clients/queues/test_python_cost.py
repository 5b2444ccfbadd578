"""The work that the Python worker does to take and run a job. It counts calls, because times vary with the load."""

import sys

import pytest
from python_programs import only_python, write
from released import extract
from weir_queue import NewJob

pytestmark = only_python

# One take gets them all, so that the sizes of batches do not vary.
JOBS = 1000
JITTER_CALLS = 8


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["def", "async def"])
def test_an_empty_job_takes_about_as_many_calls_as_in_release_0_1_3(app, queue, tmp_path, kind: str) -> None:
    source = f"""
    import collections
    calls = collections.Counter()

    def count(frame, event, argument):
        # Periodic work, batches of results, and the starts and waits of threads depend on timing.
        if threading.current_thread().name.startswith(("weir_renew", "weir_watch", "weir_runner", "weir_settle")):
            sys.settrace(None)
        elif frame.f_globals.get("__name__") not in ("threading", "_weakrefset"):
            calls[frame.f_code] += 1

    @q.worker(concurrency={JOBS}, lease="1h")
    {kind} handle(job):
        pass

    threading.settrace(count)
    sys.settrace(count)
    q.run(drain=True)
    sys.settrace(None)
    emit("calls", per_job=sum(number // {JOBS} for number in list(calls.values())))
    """
    write(app, source)
    (tmp_path / "opentelemetry.py").write_text("raise ImportError")
    extract(tmp_path, "client/python/src")
    counts = []
    for variables in ({"PYTHONPATH": str(tmp_path / "client/python/src")}, {}):
        queue.add_many([NewJob(None)] * JOBS)
        counts.append(app.spawn([sys.executable, "program.py"], **variables).finish().events("calls")[0]["per_job"])
    released, current = counts
    assert current <= released + JITTER_CALLS

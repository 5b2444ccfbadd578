"""A load program of ops/bench/workers/programs.py: queue_load.py LIBRARY URL CONCURRENCY ROLE [OPTION...]"""

import os
import sys
import threading
import time

DATA = {"body": "x" * 89}
IDLE_QUEUES = 100
REPORT_SECONDS, SHORT_JOB_SECONDS, SLOW_JOB_SECONDS = 0.002, 0.005, 1

library, url, slots, role, *options = sys.argv[1:]
concurrency, sleeps, writes = int(slots), "sleep" in options, "write" in options
# Celery prints a banner, which must not count as jobs.
tally = os.dup(1)
os.dup2(2, 1)
unreported, report_at = 0, 0.0


def count(_=None):
    global unreported, report_at
    now = time.monotonic()
    unreported += 1
    if now >= report_at:
        jobs, unreported, report_at = unreported, 0, now + REPORT_SECONDS
        os.write(tally, b"." * jobs)


def repeat(action):
    def loop():
        while True:
            action()
            count()

    for _ in range(concurrency - 1):
        threading.Thread(target=loop, daemon=True).start()
    loop()


def handle(job):
    if job.name:
        os.write(tally, b"!")
    if job.name == "slow":
        time.sleep(SLOW_JOB_SECONDS)
    elif sleeps:
        time.sleep(SHORT_JOB_SECONDS)
    if writes:
        job.write("SET", "last", "done")
    count()


def run_weir():
    from weir_queue import Queue, run

    if role == "producer":
        queue = Queue(url, "load")
        repeat(lambda: queue.add(DATA))
    switches = {name: True for name in ("take_ahead", "runs") if name in options}
    for name in [f"idle-{number}" for number in range(IDLE_QUEUES)] if role == "idle" else ["load"]:
        Queue(url, name).worker(handle, concurrency=concurrency, **switches)
    run()


def run_celery():
    from celery import Celery

    app = Celery(broker=url, broker_pool_limit=concurrency)
    # Without acks_late, a worker that dies loses its running jobs.
    add = app.task(count, name="count", acks_late=True, ignore_result=True).delay
    if role == "producer":
        repeat(lambda: add(DATA))
    app.worker_main(["worker", f"--concurrency={concurrency}", "--without-mingle"])


if role == "handlers":
    repeat(lambda: time.sleep(SHORT_JOB_SECONDS))
elif library == "Celery":
    run_celery()
else:
    run_weir()

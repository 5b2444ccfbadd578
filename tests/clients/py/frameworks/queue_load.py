"""A producer or worker of ops/bench/worker-bench: queue_load.py LIBRARY URL CONCURRENCY ROLE TALLY"""

import functools
import os
import sys
import threading

from celery import Celery
from weir_queue import Queue

library, url, concurrency, role, tally = sys.argv[1:]
file = os.open(tally, os.O_WRONLY | os.O_APPEND)


def count(_):
    os.write(file, b".")


def produce():
    while True:
        count(add({"body": "x" * 89}))


if library == "weir-queue":
    queue = Queue(url, "load")
    queue.worker(count, concurrency=int(concurrency))
    add, work = queue.add, queue.run
else:
    app = Celery(broker=url, broker_pool_limit=int(concurrency))
    # Without acks_late, a worker that dies loses its running jobs.
    add = app.task(count, name="count", acks_late=True, ignore_result=True).delay
    work = functools.partial(app.worker_main, ["worker", f"--concurrency={concurrency}", "--without-mingle"])

if role == "worker":
    work()
else:
    for _ in range(int(concurrency)):
        threading.Thread(target=produce).start()

"""The order in which buffered jobs start."""

import math
import threading
from queue import SimpleQueue

from weir_queue import Job, Queue, _buffer
from weir_queue._attempt import Attempt
from weir_queue._executor import LocalExecutor
from weir_queue._group import Group
from weir_queue._options import Definition, Handler


def test_urgent_jobs_at_the_start_of_a_reply_overtake_the_buffer(monkeypatch) -> None:
    monkeypatch.setattr(_buffer, "OVERDUE_SECONDS", math.inf)
    queue, started, go = Queue("redis://weir.invalid", "q"), SimpleQueue(), threading.Event()
    handler = Handler(lambda job: go.wait() and started.put(job.fence))
    definition = Definition(queue._stream, queue._hooks, handler, {"take_ahead": True})
    buffer = _buffer.Buffer(definition, Group(definition, {"ackwait": 30_000, "maxdeliver": 10}), started.put)
    buffer.executor = LocalExecutor(definition, None, buffer.handler_ended)

    def attempt(fence: int, priority: int) -> Attempt:
        receipt, fields = b"1-0:%d" % fence, [b"priority", b"%d" % priority]
        reply = {"id": b"1-0", "receipt": receipt, "attempt": 1, "error": None, "fields": fields}
        return Attempt(Job(queue._stream, reply), receipt, 30, 0)

    attempts = [attempt(*each) for each in enumerate([3, 3, 3, 1, 2, 3, 1])]
    buffer.add(attempts[:3])
    buffer.add(attempts[3:])
    go.set()
    assert [started.get(timeout=60) for _ in attempts] == [0, 3, 4, 1, 2, 5, 6]
    buffer.executor.close()

"""Reports to ops/drills/frameworks, which describes the protocol."""

import logging
import os
import sys
import time
from collections.abc import Callable

URL = os.environ["REDIS_URL"]
RETRY_SECONDS = 0.1
_FILE = os.open(os.environ["LEDGER"], os.O_WRONLY | os.O_APPEND)


def record(event: str, detail: object) -> None:
    os.write(_FILE, f"{event} {' '.join(str(detail).split())}\n".encode())


def record_error(error: BaseException | None) -> None:
    record("error", f"{type(error).__name__}: {error}")


def produce(submit: Callable[[int], object]) -> None:
    """Submits each job that is named on stdin, and repeats a call that raises."""
    for job in map(int, sys.stdin):
        while True:
            try:
                submit(job)
                break
            except Exception as error:  # noqa: BLE001
                record_error(error)
                time.sleep(RETRY_SECONDS)
        record("acknowledged", job)


class ErrorLog(logging.Handler):
    """Records the errors and exceptions that a worker logs."""

    def emit(self, entry: logging.LogRecord) -> None:
        if entry.exc_info:
            record_error(entry.exc_info[1])
        elif entry.levelno >= logging.ERROR:
            record("error", entry.getMessage())

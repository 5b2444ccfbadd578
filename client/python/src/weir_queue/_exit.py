"""Ends the process even if threads hang. Python would wait for all that are not daemons, including those of pools."""

import atexit
import contextlib
import multiprocessing
import os
import sys
import threading
from typing import NoReturn

from ._connection import log

EXIT_FUNCTIONS_SECONDS = 5


def limit_exit(seconds: float, status: int) -> None:
    """Gives the program's threads this long to end."""

    def give_up() -> None:
        names = [each.name for each in threading.enumerate() if not each.daemon and each is not threading.main_thread()]
        log.warning("exiting without waiting for these threads: %s", ", ".join(names))
        exit_now(status)

    timer = threading.Timer(seconds, give_up)
    timer.daemon = True
    timer.start()
    # Python calls this after it has joined the threads, and before the program's own exit functions.
    atexit.register(timer.cancel)


def exit_now(status: int) -> NoReturn:
    try:
        for process in multiprocessing.active_children():
            process.kill()
        flush_output()
        # The exit functions flush logs and traces, but one could wait for a thread that hangs.
        with contextlib.suppress(RuntimeError):  # Some versions of Python start no thread during their exit.
            threading.Timer(EXIT_FUNCTIONS_SECONDS, os._exit, [status]).start()
            atexit._run_exitfuncs()
            flush_output()
    finally:
        os._exit(status)


def flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(AttributeError, OSError, ValueError):  # It is missing, broken or closed.
            stream.flush()

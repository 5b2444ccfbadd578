"""Ends the process even if threads hang. Python would wait for all that are not daemons, including those of pools."""

import atexit
import contextlib
import multiprocessing
import os
import signal
import sys
import threading
import time
from typing import NoReturn

from ._connection import log

EXIT_FUNCTIONS_SECONDS = 5
POOL_MODULES = ("concurrent.futures.", "anyio.")


class PoolLimit:
    """Limits the wait for pools at the end of a program. Its own threads, exit functions and status are unaffected."""

    def __init__(self) -> None:
        self.seconds: float | None = None
        self.watcher: threading.Thread | None = None

    def set(self, seconds: float) -> None:
        self.seconds = seconds
        if self.watcher and self.watcher.is_alive():
            return
        self.is_exiting, self.has_joined = threading.Event(), threading.Event()
        self.watcher = threading.Thread(target=self._watch, name="weir_exit", daemon=True)
        with contextlib.suppress(RuntimeError):  # The main thread has already ended.
            # The pools are joined by earlier hooks of this kind, which run later. Those of `atexit` run last.
            threading._register_atexit(self._on_exit)  # type: ignore[attr-defined]
            self.watcher.start()

    def _on_exit(self) -> None:
        atexit.register(self.has_joined.set)
        if hasattr(signal, "pthread_kill"):
            signal.signal(signal.SIGURG, self._interrupt)
        self.is_exiting.set()

    def _watch(self) -> None:
        self.is_exiting.wait()
        while own := [thread for thread in awaited_threads() if not is_in_pool(thread)]:
            own[0].join()
        if self.has_joined.wait(self.seconds):
            return
        warn_of_threads()
        kill_children()
        if hasattr(signal, "pthread_kill"):
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGURG)
            time.sleep(EXIT_FUNCTIONS_SECONDS)
        # An exit function waits for the pool too, or the wait cannot be interrupted.
        flush_output()
        os._exit(1)

    def _interrupt(self, *_: object) -> None:
        """As after Ctrl-C, Python stops waiting and continues its exit. Only Python knows the exit status."""
        if not self.has_joined.is_set():
            report = sys.unraisablehook
            sys.unraisablehook = lambda raised: None if raised.exc_type is SystemExit else report(raised)
            raise SystemExit


pool_limit = PoolLimit()


def limit_exit(seconds: float, status: int) -> None:
    """For the command: gives all threads this long to end."""

    def give_up() -> None:
        warn_of_threads()
        exit_now(status)

    pool_limit.seconds = None
    timer = threading.Timer(seconds, give_up)
    timer.daemon = True
    timer.start()
    # Python calls this after it has joined the threads, and before the program's own exit functions.
    atexit.register(timer.cancel)


def exit_now(status: int) -> NoReturn:
    try:
        kill_children()
        flush_output()
        # The exit functions flush logs and traces, but one could wait for a thread that hangs.
        with contextlib.suppress(RuntimeError):  # Some versions of Python start no thread during their exit.
            threading.Timer(EXIT_FUNCTIONS_SECONDS, os._exit, [status]).start()
            atexit._run_exitfuncs()
            flush_output()
    finally:
        os._exit(status)


def awaited_threads() -> list[threading.Thread]:
    """A pool joins even its daemons, and a thread that a handler starts is one."""
    others = [each for each in threading.enumerate() if each is not threading.main_thread() and each.is_alive()]
    return [each for each in others if not each.daemon or is_in_pool(each)]


def is_in_pool(thread: threading.Thread) -> bool:
    code = getattr(thread, "_target", None) or type(thread)
    return str(getattr(code, "__module__", "")).startswith(POOL_MODULES)


def warn_of_threads() -> None:
    log.warning("exiting without waiting for these threads: %s", ", ".join(each.name for each in awaited_threads()))


def kill_children() -> None:
    for process in multiprocessing.active_children():
        process.kill()


def flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(AttributeError, OSError, ValueError):  # It is missing, broken or closed.
            stream.flush()

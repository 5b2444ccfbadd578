"""Shares the main thread of a child process between the event loop and plain functions, so that both can handle signals.

The loop runs in the main thread. While a plain handler or hook needs that, the loop is lent to another thread, so its
background tasks continue. It returns before the next async handler or hook, or when the child is idle.
"""

import asyncio
import concurrent.futures
import functools
import queue
import signal
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from ._job import JobInterrupted
from ._loop import close_loop
from ._signals import SIGNALS, listeners, notify
from ._threads import R, Threads

# Moving the loop back after each of many plain jobs would slow them down.
IDLE_SECONDS = 0.05


class MainThread(Threads):
    """Calls run one after another, while the main thread is in `run`."""

    def __init__(self) -> None:
        super().__init__("main")
        self.ident = threading.get_ident()
        # With a factory, the loop does not become the one that a plain function gets from `get_event_loop`.
        self.runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self.loop = self.runner.get_loop()
        self.borrower = concurrent.futures.ThreadPoolExecutor(1, "weir_loop")
        self.loan: concurrent.futures.Future[None] | None = None
        """The loop's run in the other thread."""
        self.is_loop_wanted = self.is_calling = self.is_interrupted = self.has_ended = False
        self.outer_handlers: dict[int, Any] = {}
        """The signal handlers that apply between plain calls. Async code may have installed them."""
        listeners.append(self._raise_if_interrupted)

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        """Like `run_loop`."""
        task = self.loop.create_task(main)
        try:
            self._serve_until(task)
            task.result()
        finally:
            if not task.done():
                for each in asyncio.all_tasks(self.loop):
                    each.cancel()
                self._serve_until(task)
            self.has_ended = True
            close_loop(self.runner, waits_for_threads=False)

    def submit(self, function: Callable[[], object], on_end: Callable[[BaseException | None], None]) -> None:
        # Async code continues after a call that it has awaited.
        is_awaited = asyncio._get_running_loop() is self.loop

        def call() -> None:
            self._lend_loop()
            try:
                self._begin_call()
                function()
            finally:
                self.is_calling = False
                self._restore_handlers()
                if is_awaited:
                    self._take_loop()

        super().submit(call, on_end)
        self._wake()

    def recall_loop(self) -> None:
        if self.loan:
            is_back = threading.Event()

            def take() -> None:
                self._take_loop()
                is_back.set()

            self.inbox.put(take)
            self._wake()
            is_back.wait()

    def run_on_loop(self, coroutine: Coroutine[Any, Any, R], loop: asyncio.AbstractEventLoop) -> R:
        self.is_calling = False
        self._restore_handlers()
        try:
            self._take_loop()
            self._serve_until(task := loop.create_task(coroutine))
            return task.result()
        finally:
            self._begin_call()

    def interrupt(self) -> None:
        """Raises `JobInterrupted` in the current or next call, unless that has installed its own handler of SIGTERM."""
        self.is_interrupted = True
        # Unlike an exception from another thread, a signal also ends a wait.
        if self.is_calling:
            signal.pthread_kill(self.ident, signal.SIGTERM)

    def close(self) -> None:
        """The hooks and the handlers share this thread."""

    def _start_thread(self) -> None:
        """The call waits for the main thread."""

    def _serve_until(self, task: asyncio.Task[Any]) -> None:
        task.add_done_callback(lambda _: self._pause_loop())
        while not task.done():
            try:
                work = self.inbox.get(block=self.loan is not None, timeout=IDLE_SECONDS)
            except queue.Empty:
                work = None
            if work:
                work()
                del work  # An idle child must not keep its last job in memory.
            elif self.loan:
                self._take_loop()
            else:
                self.loop.run_forever()
        self._take_loop()

    def _wake(self) -> None:
        if not self.loan:
            self.loop.call_soon_threadsafe(self._pause_loop)

    def _pause_loop(self) -> None:
        """The thread that runs the loop then checks whether it should go on."""
        if not self.has_ended:
            self.loop.stop()

    def _lend_loop(self) -> None:
        def run_loop() -> None:
            try:
                while not self.is_loop_wanted:
                    self.loop.run_forever()
            except BaseException:
                # A callback that exits must end the process, as it does in the main thread.
                self.inbox.put(self._take_loop)
                raise

        if not self.loan:
            self.is_loop_wanted = False
            self.loan = self.borrower.submit(run_loop)

    def _take_loop(self) -> None:
        if self.loan:
            self.is_loop_wanted = True
            self.loop.call_soon_threadsafe(self._pause_loop)
            try:
                self.loan.result()
            finally:
                self.loan = None

    def _begin_call(self) -> None:
        self.outer_handlers = {number: signal.getsignal(number) for number in SIGNALS}
        if (outer := self.outer_handlers[signal.SIGTERM]) is not notify:
            signal.signal(signal.SIGTERM, functools.partial(self._interrupt_or_pass_on, outer))
        self.is_calling = True
        self._raise_if_interrupted()

    def _restore_handlers(self) -> None:
        """A supervisor may signal all processes, but the parent decides when the next job stops."""
        for number, handler in self.outer_handlers.items():
            if signal.getsignal(number) is not handler:
                signal.signal(number, notify if handler is None else handler)

    def _interrupt_or_pass_on(self, handler: Any, number: int, frame: object) -> None:
        self._raise_if_interrupted()
        if callable(handler):
            handler(number, frame)
        elif handler == signal.SIG_DFL:
            signal.signal(number, handler)
            signal.raise_signal(number)

    def _raise_if_interrupted(self) -> None:
        if self.is_calling and self.is_interrupted:
            self.is_interrupted = False
            raise JobInterrupted

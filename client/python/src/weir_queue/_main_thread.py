"""Runs the plain handlers and hooks of a child process in its main thread, where they can handle signals."""

import signal
import threading
from collections.abc import Callable

from ._job import JobInterrupted
from ._signals import SIGNALS, listeners, notify
from ._threads import Threads


class MainThread(Threads):
    """Calls run one after another, while the main thread is in `serve`."""

    def __init__(self) -> None:
        super().__init__("main")
        self.ident = threading.get_ident()
        self.is_calling = self.is_interrupted = False
        listeners.append(self._on_signal)

    def submit(self, function: Callable[[], object], on_end: Callable[[BaseException | None], None]) -> None:
        def call() -> None:
            self.is_calling = True
            try:
                self._on_signal()
                function()
            finally:
                self.is_calling = False
                # A supervisor may signal all processes, but the parent decides when the next job stops.
                for number in SIGNALS:
                    if signal.getsignal(number) is not notify:
                        signal.signal(number, notify)

        super().submit(call, on_end)

    def interrupt(self) -> None:
        """Raises `JobInterrupted` in the current or next call, unless that has its own handler of SIGTERM."""
        self.is_interrupted = True
        # Unlike an exception from another thread, a signal also ends a wait.
        signal.pthread_kill(self.ident, signal.SIGTERM)

    def serve(self) -> None:
        self._serve()

    def stop(self) -> None:
        self.inbox.put(None)

    def close(self) -> None:
        """The hooks and the handlers share this thread."""

    def _start_thread(self) -> None:
        """The call waits for the main thread."""

    def _on_signal(self) -> None:
        if self.is_calling and self.is_interrupted:
            self.is_interrupted = False
            raise JobInterrupted

"""Starts and kills child processes.

A process with running threads cannot fork safely. The fork server is therefore forked once, before the workers start,
and forks each child from that state. The program is not imported again, so all children run the same release. The server
runs no handler, so it can always kill the children when the worker's process is gone.
"""

import contextlib
import contextvars
import gc
import io
import os
import select
import signal
import socket
import struct
import sys
import threading
import traceback
import warnings
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from typing import NamedTuple, Self

from ._errors import QueueError
from ._exit import flush_output
from ._signals import ignore_signals

PARENT_CHECK_SECONDS = 0.2
# A request is a pid to kill, or FORK. The reply is the exit code, or the new pid with a socket to that child.
MESSAGE = struct.Struct("q")
FORK = 0

inherited: list[object] = []


class Child(NamedTuple):
    pid: int
    pipe: Connection


class ForkServer:
    def __init__(self, main: Callable[[Connection], None]) -> None:
        if not hasattr(os, "fork"):
            raise QueueError("processes needs an operating system with fork; start several workers instead")
        self.lock, parent = threading.Lock(), os.getpid()
        self.control, theirs = socket_pair()
        with theirs:
            self.pid = fork([self.control], lambda: prepare_and_serve(theirs, parent, main))

    def start(self) -> Child:
        pid, descriptors = self._request(FORK)
        if not descriptors:
            raise QueueError("cannot open a socket to a child process; raise the limit on open files")
        os.set_inheritable(descriptors[0], False)
        return Child(pid, Connection(descriptors[0]))

    def end(self, child: Child) -> int:
        """Kills a child and the processes that it has started. Returns its exit code, which is negative for a signal."""
        with child.pipe:
            try:
                return self._request(child.pid)[0]
            except QueueError:
                kill(child.pid)
                raise

    def _request(self, request: int) -> tuple[int, list[int]]:
        try:
            with self.lock:
                self.control.sendall(MESSAGE.pack(request))
                reply, descriptors, _, _ = socket.recv_fds(self.control, MESSAGE.size, 1)
                return MESSAGE.unpack(reply)[0], descriptors
        except (OSError, struct.error) as error:
            raise QueueError(
                "the process that starts child processes has exited, so the worker must restart"
            ) from error

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # Other forks may have a copy of the socket, so closing it is not enough.
        with self.control, contextlib.suppress(OSError):
            self.control.shutdown(socket.SHUT_RDWR)
            os.waitpid(self.pid, 0)


def prepare_and_serve(control: socket.socket, parent: int, main: Callable[[Connection], None]) -> None:
    """Forks from a new thread. That becomes each child's main thread, and has none of the program's thread-local state."""
    ignore_signals()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    # A child frees that state of all other threads, and closing a database connection would end the parent's session.
    inherited.extend(thread_state())
    # A collection would copy the shared pages, and run the finalizers of the parent's objects.
    gc.freeze()
    warnings.filterwarnings("ignore", ".* is multi-threaded, use of fork", DeprecationWarning, __name__)
    thread = threading.Thread(
        target=contextvars.copy_context().run, args=[serve, control, parent, main], name="weir_main", daemon=False
    )
    thread.start()
    thread.join()


def thread_state() -> Iterator[object]:
    """Yields this thread's values in all `threading.local` objects."""
    for each in gc.get_objects():
        if issubclass(type(each), threading.local):
            with contextlib.suppress(Exception):  # Reading a subclass can run the program's code.
                yield dict(threading.local.__getattribute__(each, "__dict__"))


def serve(control: socket.socket, parent: int, main: Callable[[Connection], None]) -> None:
    children: set[int] = set()
    requests = select.poll()
    requests.register(control, select.POLLIN)
    try:
        while os.getppid() == parent:
            if not requests.poll(1000 * PARENT_CHECK_SECONDS):
                continue
            if not (message := control.recv(MESSAGE.size, socket.MSG_WAITALL)):
                return
            if (pid := MESSAGE.unpack(message)[0]) == FORK:
                # In the worker's process, another thread's fork could copy the child's end, and so hide a crash.
                ours, theirs = socket_pair()
                with ours, Connection(theirs.detach()) as pipe:
                    children.add(pid := fork([control, ours], lambda: main(pipe)))
                    socket.send_fds(control, [MESSAGE.pack(pid)], [ours.fileno()])
            else:
                children.remove(pid)
                control.sendall(MESSAGE.pack(reap(pid)))
    finally:
        for pid in children:
            reap(pid)


def socket_pair() -> tuple[socket.socket, socket.socket]:
    pair = socket.socketpair()
    for each in pair:
        each.setblocking(True)  # The program may have set a default timeout.
    return pair


def fork(unused: list[socket.socket], main: Callable[[], None]) -> int:
    """Runs `main` in a process that leads its own session, so that signals to the caller's group do not reach it."""
    flush_output()
    if pid := os.fork():
        return pid
    status = 1
    try:
        os.setsid()
        unlock_output()
        for each in unused:
            each.close()
        main()
        status = 0
    except BaseException:  # noqa: BLE001 - The process must never return to its parent's code.
        traceback.print_exc()
    finally:
        flush_output()
        os._exit(status)


def unlock_output() -> None:
    """A thread that was writing during the fork holds its stream's lock for good. Initializing a buffer replaces it."""
    for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__):
        with contextlib.suppress(OSError, ValueError):  # It is broken or closed.
            if isinstance(buffer := getattr(stream, "buffer", None), io.BufferedWriter) and not buffer.closed:
                io.BufferedWriter.__init__(buffer, buffer.raw)


def kill(pid: int) -> None:
    # A new child may not have its own group yet.
    for send in (os.killpg, os.kill):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            send(pid, signal.SIGKILL)


def reap(pid: int) -> int:
    """Only this waits for a child, so its pid cannot have been reused."""
    kill(pid)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

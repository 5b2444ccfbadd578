"""Closed-loop loads that run as fast as the server allows, for Weir or Redis."""

import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from lib.driver import Failure
from lib.testbed import wait_until

BASELINE_SECONDS = 5


def latencies_ms(call: Callable[[], object], seconds: float) -> list[float]:
    """Repeats the call for this long, and at least once."""
    end, latencies = time.monotonic() + seconds, list[float]()
    while (start := time.monotonic()) < end or not latencies:
        call()
        latencies.append((time.monotonic() - start) * 1000)
    return latencies


class Writers:
    """Connections that each send the next XADD as soon as the last one is acknowledged."""

    def __init__(self, writers: Path, port: int, keys: Sequence[str], trim: bool = True) -> None:
        command = [str(writers), "saturate", *([] if trim else ["--no-trim"]), str(port), *keys]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def acknowledged(self) -> int:
        assert self.process.stdout
        print(file=self.process.stdin, flush=True)
        if line := self.process.stdout.readline():
            return int(line)
        raise Failure("the load generator has exited")

    def measure(self, action: Callable[[], None]) -> tuple[float, float]:
        """Returns the duration of the action and the writes per second meanwhile."""
        count, started = self.acknowledged(), time.monotonic()
        action()
        seconds = time.monotonic() - started
        return seconds, (self.acknowledged() - count) / seconds

    def baseline(self) -> float:
        wait_until("the writers have warmed up", lambda: self.acknowledged() > 10_000)
        return self.measure(lambda: time.sleep(BASELINE_SECONDS))[1]

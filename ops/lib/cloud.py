"""The cloud profile of the benchmarks: slower syncs, and a delay between servers.

A preloaded library needs neither root nor netem, and takes far less CPU time than the relay of delayed_network.py. It
has no effect on programs that bypass libc, such as those written in Go.
"""

import os
import socket
import statistics
import subprocess
import sys
import tempfile
import timeit
from collections.abc import Sequence
from pathlib import Path

from lib.driver import ROOT, Failure, progress

SYNC_MS, ROUND_TRIP_MS = 2, 1
DESCRIPTION = f"{SYNC_MS} ms more per sync, and a round trip of {ROUND_TRIP_MS} ms between nodes"
PROBES = 100


def build_launcher(directory: Path) -> list[str]:
    """Returns the words to put before a server's command, after measuring their effect."""
    library = directory / "cloud.so"
    delays = [f"-DSYNC_US={SYNC_MS * 1000}", f"-DROUND_TRIP_US={ROUND_TRIP_MS * 1000}"]
    command = ["cc", "-O2", "-shared", "-fPIC", "-pthread", *delays, "-o", str(library), str(ROOT / "ops/lib/cloud.c")]
    if subprocess.run(command, check=False).returncode != 0:
        raise Failure("cannot build the cloud profile, which needs Linux and a C compiler")
    launcher = ["env", f"LD_PRELOAD={library}"]
    (local_sync, local_trip), (sync, trip) = run_probe([], directory), run_probe(launcher, directory)
    progress(f"cloud: a sync takes {sync:.2f} ms, not {local_sync:.2f}; a round trip {trip:.2f} ms, not {local_trip:.2f}")
    if sync < SYNC_MS or trip < ROUND_TRIP_MS:
        raise Failure(f"preloading {library} has no effect; choose a --dir without spaces that allows executables")
    return launcher


def check_commit(system: str, commit_ms: float, syncs: bool = True, replicates: bool = True) -> None:
    """Fails if a server has committed faster than the profile allows."""
    if commit_ms < SYNC_MS * syncs + ROUND_TRIP_MS * replicates:
        raise Failure(f"{system} commits in {commit_ms:.2f} ms, so it evades the cloud profile; is it linked statically?")


def run_probe(launcher: Sequence[str], directory: Path) -> list[float]:
    # The listener is made here, because a process's connections to its own ports are not delayed.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [*launcher, sys.executable, "-m", "lib.cloud", str(listener.fileno()), str(directory)]
        output = subprocess.check_output(command, cwd=ROOT / "ops", pass_fds=[listener.fileno()])
    return [float(word) for word in output.split()]


def probe(listener: socket.socket, directory: str) -> None:
    """Prints the median milliseconds of a sync and of a round trip."""
    near, far = socket.create_connection(listener.getsockname()), listener.accept()[0]

    def sync() -> None:
        os.pwrite(file.fileno(), b".", 0)
        os.fdatasync(file)

    def round_trip() -> None:
        near.send(b".")
        far.send(far.recv(1))
        near.recv(1)

    with near, far, tempfile.TemporaryFile(dir=directory) as file:
        for step in (sync, round_trip):
            print(statistics.median(timeit.repeat(step, number=1, repeat=PROBES)) * 1000)


if __name__ == "__main__":
    probe(socket.socket(fileno=int(sys.argv[1])), sys.argv[2])

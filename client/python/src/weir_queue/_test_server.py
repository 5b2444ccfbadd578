"""Runs a real Weir for an application's tests."""

import contextlib
import os
import re
import secrets
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from ._errors import UnavailableError

# The ports that operating systems assign can be above the highest client port that Weir accepts.
PORTS = range(22_100, 27_900, 4)
PORT_FLAGS = ("port", "plain-port", "peer-port", "admin-port")
PORT_ATTEMPTS = 5
# With three nodes, the peer and admin ports have their default distances of 10,000 and 20,000.
CLUSTER_PORTS = range(2100, 12_700, 4)
START_SECONDS = 60
STOP_SECONDS = 30
SEED_VARIABLE = "WEIR_FAULT_SEED"


@contextlib.contextmanager
def start_weir(*, faults: bool | None = None, seed: int | None = None) -> Iterator[str]:
    """Starts an empty server, and yields its URL. Afterwards it stops the server and deletes its data.

    It runs the program that WEIR_BIN names, or `weir` from the PATH. With `faults`, that is `weir dev --faults`, whose
    report goes to stderr at the end. The default is to inject faults if `seed` or WEIR_FAULT_SEED is set.
    """
    with run_server(fault_flags(faults, seed), lambda report: print(report, file=sys.stderr)) as url:
        yield url


def fault_flags(faults: bool | None, seed: int | None) -> list[str]:
    chosen = os.environ.get(SEED_VARIABLE, "") if seed is None else str(seed)
    if not (bool(chosen) if faults is None else faults):
        return []
    return ["--faults", f"--seed={chosen}"] if chosen else ["--faults"]


@contextlib.contextmanager
def run_server(faults: list[str], on_report: Callable[[str], object]) -> Iterator[str]:
    name = os.environ.get("WEIR_BIN") or "weir"
    if not (program := shutil.which(name)):
        raise UnavailableError(f"cannot run {name!r}; put weir on the PATH, or set WEIR_BIN to its path")
    # The server reads its settings from these variables, which may be meant for another one.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("WEIR_")}
    for _ in range(PORT_ATTEMPTS):
        # Tests often seed `random`, which would give parallel processes the same port.
        port = secrets.choice(CLUSTER_PORTS if faults else PORTS)
        with tempfile.TemporaryDirectory(prefix="weir-test-") as directory:
            log = Path(directory, "log")
            command = [program, "dev", "--durability=os", f"--dir={directory}"]
            if faults:
                command += [*faults, f"--plain-port={port + 3}", f"--port={port}"]
            else:
                command += ["--nodes=1", *(f"--{flag}={port + index}" for index, flag in enumerate(PORT_FLAGS))]
            with log.open("wb") as file:
                server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)
            try:
                if becomes_ready(server, log):
                    try:
                        yield f"redis://127.0.0.1:{port + (3 if faults else 1)}/1"
                    finally:
                        if faults:
                            on_report(stop_with_report(server, log))
                    return
            finally:
                server.kill()
                server.wait()
            output = log.read_text(errors="replace")
        if "is in use" not in output:
            break
    raise UnavailableError(f"{name} did not start:\n{output}")


def becomes_ready(server: subprocess.Popen[bytes], log: Path) -> bool:
    deadline = time.monotonic() + START_SECONDS
    while server.poll() is None and time.monotonic() < deadline:
        if re.search(rb"^ready ", log.read_bytes(), re.MULTILINE):
            return True
        time.sleep(0.02)
    return False


def stop_with_report(server: subprocess.Popen[bytes], log: Path) -> str:
    server.terminate()
    with contextlib.suppress(subprocess.TimeoutExpired):
        server.wait(STOP_SECONDS)
    output = log.read_text(errors="replace")
    return output[max(0, output.find("weir: injected ")) :].rstrip()

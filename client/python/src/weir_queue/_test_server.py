"""Runs a real one-node Weir for an application's tests."""

import contextlib
import os
import re
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from ._errors import UnavailableError

# The ports that operating systems assign can be above the highest client port that Weir accepts.
PORTS = range(22_100, 27_900, 4)
PORT_FLAGS = ("port", "plain-port", "peer-port", "admin-port")
PORT_ATTEMPTS = 5
START_SECONDS = 60


@contextlib.contextmanager
def start_weir() -> Iterator[str]:
    """Starts an empty server, and yields its URL. Afterwards it stops the server and deletes its data.

    It runs the program that WEIR_BIN names, or `weir` from the PATH.
    """
    name = os.environ.get("WEIR_BIN") or "weir"
    if not (program := shutil.which(name)):
        raise UnavailableError(f"cannot run {name!r}; put weir on the PATH, or set WEIR_BIN to its path")
    # The server reads its settings from these variables, which may be meant for another one.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("WEIR_")}
    for _ in range(PORT_ATTEMPTS):
        # Tests often seed `random`, which would give parallel processes the same port.
        port = secrets.choice(PORTS)
        with tempfile.TemporaryDirectory(prefix="weir-test-") as directory:
            log = Path(directory, "log")
            command = [program, "dev", "--nodes=1", "--durability=os", f"--dir={directory}"]
            command += [f"--{flag}={port + index}" for index, flag in enumerate(PORT_FLAGS)]
            with log.open("wb") as file:
                server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)
            try:
                if becomes_ready(server, log):
                    yield f"redis://127.0.0.1:{port + 1}/1"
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

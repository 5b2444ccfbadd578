"""One instance of an application, under a supervisor."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from lib.driver import Failure
from local_cluster import free_ports

from .catalog import Deployment

STOP_SECONDS = 60


class Instance:
    def __init__(self, deployment: Deployment, environment: dict[str, str], log: Path) -> None:
        self.deployment, self.log = deployment, log
        self.port = free_ports(1)
        self.environment = os.environ | environment | {"PORT": str(self.port)}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.restarts = 0

    def deploy(self, release: Path) -> None:
        self.stop()
        self.release = release
        for command in filter(None, [self.deployment.web, self.deployment.worker]):
            self._start(command)

    def supervise(self) -> None:
        """Restarts a web server that its handlers have ended. No other process may exit."""
        for command, process in self.processes.items():
            if process.poll() is None:
                continue
            if self.deployment.worker or process.returncode == 0:
                raise Failure(f"`{command}` exited with {process.returncode}; see {self.log}")
            self.restarts += 1
            self._start(command)

    def stop(self) -> None:
        for command, process in self.processes.items():
            process.terminate()
            try:
                process.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                raise Failure(f"`{command}` still runs {STOP_SECONDS} s after SIGTERM; see {self.log}") from None
        self.processes.clear()

    def close(self) -> None:
        for process in self.processes.values():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def _start(self, command: str) -> None:
        words = command.replace("PORT", str(self.port)).split()
        with self.log.open("ab") as log:
            self.processes[command] = subprocess.Popen(
                words, cwd=self.release, env=self.environment, stdout=log, stderr=log, start_new_session=True
            )

"""Runs the image's programs in namespaces, on a private network. Stands in for a container engine.

A container gets the image's files read-only, its user, no capabilities, and its own mounts, processes and address.
It gets no cgroup limits and no seccomp profile.
"""

import json
import os
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parent.parent.parent
SUBNET = "10.77.0"
GATEWAY = f"{SUBNET}.1"
TIMEOUT_SECONDS = 180
HOSTS_BYTES = 4096

T = TypeVar("T")


class Failure(Exception):
    """A check or a step failed."""


def expect(actual: object, wanted: object, what: str) -> None:
    if actual != wanted:
        raise Failure(f"{what}: got {actual!r}, expected {wanted!r}")


def attempt(*command: str | Path, env: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, **(env or {})}
    return subprocess.run(command, capture_output=True, text=True, env=environment, timeout=600, check=False)


def run(*command: str | Path, env: Mapping[str, str] | None = None) -> str:
    result = attempt(*command, env=env)
    if result.returncode:
        raise Failure(f"{shlex.join(map(str, command))} failed:\n{result.stdout}{result.stderr}")
    return result.stdout


def wait_for(what: str, check: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (found := check()):
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting until {what}")
        time.sleep(0.2)
    return found


def conda_program(package: str, name: str) -> Path:
    return Path(run(ROOT / "ops/conda-install", package).strip(), name)


class Network:
    """A bridge and a hosts file. The calling process must have its own network and mount namespaces."""

    def __init__(self, directory: Path) -> None:
        self.hosts = directory / "hosts"
        self.hosts.touch()
        self.last_host = 1
        self.publish([])
        run("mount", "--bind", self.hosts, "/etc/hosts")
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "set", "lo", "up")
        # Otherwise the bridge's address changes as hosts come and go.
        run("ip", "link", "add", "lan", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "lan")

    def add_host(self) -> str:
        """Returns an address that was never used before, which also names its network namespace."""
        self.last_host += 1
        address, link = f"{SUBNET}.{self.last_host}", f"host{self.last_host}"
        run("ip", "netns", "add", address)
        run("ip", "link", "add", link, "master", "lan", "up", "type", "veth", "peer", "eth0", "netns", address)
        run("ip", "-netns", address, "address", "add", f"{address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-netns", address, "link", "set", device, "up")
        return address

    def remove_host(self, address: str) -> None:
        run("ip", "netns", "delete", address)

    def publish(self, records: Sequence[tuple[str, str]]) -> None:
        """Replaces all pairs of address and name, in place and in one write, because the file is mounted."""
        text = "".join(f"{address} {name}\n" for address, name in [("127.0.0.1", "localhost"), *records])
        with self.hosts.open("r+") as file:
            file.write(text.ljust(HOSTS_BYTES, "\n"))


class Image:
    """Built by buildah into a storage of its own."""

    def __init__(self, context: Path, directory: Path, network: Network) -> None:
        storage = ["--root", directory / "storage", "--runroot", directory / "run", "--storage-driver", "vfs"]
        run("buildah", *storage, "build", "--pull-never", "--tag", "weir", "--file", context / "Dockerfile", context)
        self.config = json.loads(run("buildah", *storage, "inspect", "--type", "image", "weir"))["OCIv1"]["config"]
        container = run("buildah", *storage, "from", "--pull-never", "weir").strip()
        self.root = Path(run("buildah", *storage, "mount", container).strip())
        self.network = network

    def start(
        self,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        mounts: Mapping[str, Path],
        address: str,
        log: Path,
        user: str | None = None,
    ) -> subprocess.Popen[bytes]:
        """Runs the entry point as process 1. `mounts` maps paths in the container to directories."""
        root = self.root
        for directory in ("proc", *mounts):
            (root / directory.lstrip("/")).mkdir(exist_ok=True)
        (root / "etc/hosts").touch()
        variables = dict(pair.split("=", 1) for pair in self.config["Env"]) | dict(environment)
        binds = {**mounts, "/etc/hosts": self.network.hosts}
        entry = ["/usr/sbin/chroot", f"--userspec={user or self.config['User']}", str(root), *self.config["Entrypoint"]]
        steps = [
            ["mount", "--bind", "-o", "ro", str(root), str(root)],
            ["mount", "-t", "proc", "proc", f"{root}/proc"],
            *(["mount", "--bind", str(source), f"{root}{target}"] for target, source in binds.items()),
            ["exec", "setpriv", "--no-new-privs", *entry, *(arguments or self.config["Cmd"])],
        ]
        namespaces = ["nsenter", f"--net=/run/netns/{address}", "unshare", "--mount", "--pid", "--fork", "--kill-child"]
        with log.open("ab") as file:
            command = [*namespaces, "sh", "-ec", "\n".join(map(shlex.join, steps))]
            return subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def terminate(container: subprocess.Popen[bytes]) -> None:
    """Sends SIGTERM to the container's first process, if it has one."""
    attempt("kill", f"-{signal.SIGTERM.value}", *attempt("pgrep", "--parent", str(container.pid)).stdout.split())

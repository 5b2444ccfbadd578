"""Shared by the load tests and benchmarks beside this file: a local cluster whose members change, and command-line helpers."""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from local_cluster import Node, free_ports
from redis.exceptions import RedisClusterException, RedisError

NODES_MAX = 5
TIMEOUT_SECONDS = 300


class Failure(Exception):
    """A check or a step failed."""


def wait_until(what: str, condition: Callable[[], bool], nodes: Sequence[Node] = ()) -> None:
    """Polls the condition. Fails early if one of the nodes exits."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        for node in nodes:
            if node.process.poll() is not None:
                raise Failure(f"{node.name} exited with {node.process.returncode}\n{node.tail()}")
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting until {what}")
        time.sleep(0.05)


def kill(node: Node) -> None:
    node.process.kill()
    node.process.wait()


class Cluster:
    """Nodes n1 to n5 on the loopback interface, addressed by number."""

    def __init__(self, weir: Path, directory: Path) -> None:
        self.weir, self.directory = weir, directory
        self.first_port = free_ports(NODES_MAX)
        self.running: dict[int, Node] = {}

    def close(self) -> None:
        for node in self.running.values():
            kill(node)

    def port(self, number: int) -> int:
        return self.first_port + number - 1

    def address(self, number: int) -> str:
        return f"127.0.0.1:{self.port(number)}"

    def spawn(self, number: int, *flags: str) -> None:
        name, port = f"n{number}", self.port(number)
        command = [str(self.weir), "start", "--name", name, "--dir", name, "--port", str(port), *flags]
        self.running[number] = Node(name, port, command, self.directory)

    def bootstrap(self, count: int, shards: int | None) -> None:
        numbers = range(1, count + 1)
        members = ",".join(f"n{number}={self.address(number)}" for number in numbers)
        for number in numbers:
            self.spawn(number, "--cluster", members, *(["--shards", str(shards)] if shards else []))
        self.wait_healthy()

    def join(self, number: int, *flags: str) -> None:
        self.spawn(number, "--join", self.address(max(self.running)), *flags)
        self.wait_healthy()

    def lose_disk(self, number: int) -> None:
        kill(self.running.pop(number))
        shutil.rmtree(self.directory / f"n{number}")

    def remove(self, number: int) -> None:
        self.operate("node", "remove", f"n{number}")
        node = self.running[number]
        if node.process.wait(TIMEOUT_SECONDS) != 0:
            raise Failure(f"{node.name} exited with {node.process.returncode} after its removal\n{node.tail()}")
        del self.running[number]
        self.wait_healthy()

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.weir), *words, "--yes", "--url", f"redis://{self.address(max(self.running))}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("WEIR_")}
        return subprocess.run(
            command, capture_output=True, text=True, env=environment, timeout=TIMEOUT_SECONDS, check=False
        )

    def operate(self, *words: str) -> None:
        result = self.run(*words)
        if result.returncode != 0:
            raise Failure(f"weir {' '.join(words)} failed:\n{result.stdout}{result.stderr}")

    def wait_healthy(self) -> None:
        nodes = list(self.running.values())
        wait_until("all nodes are ready", lambda: all(node.ready() for node in nodes), nodes)
        wait_until("`weir status` succeeds", lambda: self.run("status").returncode == 0, nodes)


@contextlib.contextmanager
def workspace(parent: Path | None) -> Iterator[Path]:
    """A temporary directory. A failure keeps it and exits with 1."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="weir-testbed-", dir=parent)).resolve()
    try:
        yield directory
    except (Failure, OSError, RedisError, RedisClusterException, subprocess.TimeoutExpired) as error:
        sys.exit(f"{Path(sys.argv[0]).name}: {error}\nlogs and data are kept in {directory}")
    except KeyboardInterrupt:
        sys.exit(f"interrupted; logs and data are kept in {directory}")
    shutil.rmtree(directory)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return int(text)


def program(text: str) -> Path:
    if found := shutil.which(text):
        return Path(found).absolute()
    raise argparse.ArgumentTypeError(f"cannot find the program {text!r}; run `ops/setup` and `just build`")


def existing_directory(text: str) -> Path:
    if not Path(text).is_dir():
        raise argparse.ArgumentTypeError(f"{text!r} is not a directory")
    return Path(text)


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, purpose in (("weir", "the server to test"), ("writers", "the load generator")):
        default = f"target/release/{name}"
        parser.add_argument(f"--{name}", type=program, default=default, metavar="PATH", help=f"{purpose} ({default})")
    parser.add_argument("--shards", type=positive, help="number of shards (one per initial node)")
    parser.add_argument("--dir", type=existing_directory, help="where to put data and logs (the temporary directory)")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    return parser


def progress(message: str) -> None:
    print(time.strftime("%H:%M:%S"), message, file=sys.stderr, flush=True)


def print_table(rows: Sequence[Sequence[str]], text_columns: int) -> None:
    """Aligns the leading text columns to the left, and the others to the right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = (cell.ljust(widths[i]) if i < text_columns else cell.rjust(widths[i]) for i, cell in enumerate(row))
        print("  ".join(cells).rstrip())

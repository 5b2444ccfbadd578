"""Builds and runs the load programs, one per library. Each takes `URL CONCURRENCY ROLE [OPTION...]`.

Roles, of which a program has those that its rows need:
  worker    handles the jobs of the queue "load"
  producer  adds one job per call
  bulk      adds 1,000 jobs per call
  idle      waits for jobs on the queues "idle-0" to "idle-99"
  handlers  calls handlers of 5 ms, without a queue
  migrate   creates the tables and exits

The options `take_ahead` and `runs` are the worker's. With `sleep`, a handler takes 5 ms, and with `write`, it attaches a
SET. A job with the name "slow" takes a second.

A program prints "." per finished job, at most every 2 ms. It prints "!" as soon as it starts a job that has a name.
"""

import contextlib
import functools
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from lib.driver import ROOT, Failure
from lib.library_programs import run_tool
from local_cluster import Node

CLIENTS = ROOT / "tests/clients"
NODE_LOAD, PYTHON_LOAD = str(CLIENTS / "node/queue_load.mjs"), str(CLIENTS / "py/frameworks/queue_load.py")
RUST_LOAD = "client/examples/load.rs"
IDLE_QUEUES = 100


class Release(NamedTuple):
    tree: Path
    server: Path
    rust_load: Path | None
    """None builds it in the tree."""


@functools.cache
def weir_command(release: Release, language: str) -> list[str]:
    if language == "python":
        return ["env", f"PYTHONPATH={release.tree}/client/python/src", sys.executable, PYTHON_LOAD, "weir-queue"]
    if language == "rust":
        return [str(release.rust_load or build_rust_load(release.tree))]
    library = release.tree / "client/typescript"
    if not (library / "dist/index.js").exists():
        run_tool(library, "node", "build.mjs")
    return ["node", NODE_LOAD, str(library / "dist/index.js")]


def build_rust_load(tree: Path) -> Path:
    if not (tree / RUST_LOAD).exists():
        shutil.copy(ROOT / RUST_LOAD, tree / RUST_LOAD)
    flags = [] if tree == ROOT else ["--", "--cfg=baseline"]
    run_tool(tree, "cargo", "rustc", "--release", "--target-dir=target", "-p", "weir-client", "--example=load", *flags)
    return tree / "target/release/examples/load"


@functools.cache
def rival_command(rival: str) -> list[str]:
    if rival == "Graphile":
        run_tool(CLIENTS / "graphile", "npm", "install", "--silent", "--no-save", "--no-audit", "--ignore-scripts")
        return ["env", "NO_LOG_SUCCESS=1", "node", str(CLIENTS / "graphile/load.mjs")]
    if rival == "River":
        run_tool(CLIENTS / "river", "go", "vet")
        run_tool(CLIENTS / "river", "go", "build", "-buildvcs=false", "-o", CLIENTS / ".cache/river-load")
        return [str(CLIENTS / ".cache/river-load")]
    python = ROOT / ".venv/frameworks/bin/python"
    if not (python if rival == "Celery" else CLIENTS / "node/node_modules/bullmq").exists():
        raise Failure(f"{rival} is not installed; run `ops/setup frameworks`")
    return [str(python), PYTHON_LOAD, rival] if rival == "Celery" else ["node", NODE_LOAD, rival]


def conda_programs(package: str) -> Path:
    return Path(subprocess.check_output([ROOT / "ops/conda-install", package], text=True).strip())


class Process(Node):
    def jobs(self) -> int:
        self.check()
        return self.out_path.stat().st_size

    def named_jobs(self) -> int:
        self.check()
        return self.out_path.read_bytes().count(b"!")

    def check(self) -> None:
        if self.process.poll() is not None:
            log = self.log_path.read_text(errors="replace")
            raise Failure(f"{self.name} exited with {self.process.returncode}\n{log[-1000:]}")


class Program(NamedTuple):
    name: str
    command: list[str]
    url: str
    concurrency: int
    options: tuple[str, ...]
    directory: Path

    def arguments(self, role: str) -> list[str]:
        return [*self.command, self.url, str(self.concurrency), role, *self.options]

    @contextlib.contextmanager
    def running(self, role: str, number: int = 0) -> Iterator[Process]:
        child = Process(f"{self.name}-{role}-{number}", 0, self.arguments(role), self.directory)
        try:
            yield child
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.process.pid, signal.SIGKILL)
            child.process.wait()

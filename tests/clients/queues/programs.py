"""Starts producers and workers in each language, and reads their events."""

import contextlib
import itertools
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
LIBRARIES = ["python", "asyncio", "typescript"]
PYTHON_COMMAND = [sys.executable, "-m", "weir_queue"]
NODE_COMMAND = ["node", ROOT / "client/typescript/dist/cli.js"]
PATIENCE_SECONDS = 90
numbers = itertools.count()
once_per_package = pytest.mark.parametrize("language", ["python", "typescript"])
ASYNCIO_AT_NIGHT = ["python", pytest.param("asyncio", marks=pytest.mark.slow), "typescript"]
asyncio_at_night = pytest.mark.parametrize("language", ASYNCIO_AT_NIGHT)
all_workers = pytest.mark.parametrize("language", [*ASYNCIO_AT_NIGHT, "rust"])
rust_at_night = pytest.mark.parametrize("language", [*ASYNCIO_AT_NIGHT, pytest.param("rust", marks=pytest.mark.slow)])


def crash_twice(db, name, count):
    """Makes suspects that have failed their joint retry, and so must run alone."""
    for _ in range(2):
        db("XTAKE", name, "workers", "crashed", "COUNT", count, "TOGETHER", 2)
        db("XGROUP", "DELCONSUMER", name, "workers", "crashed")


def until(condition, seconds=PATIENCE_SECONDS):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)
    return result


class Program:
    def __init__(self, command, directory, **variables):
        stem = directory / f"program-{next(numbers)}"
        self.out, self.err = stem.with_suffix(".out"), stem.with_suffix(".err")
        environment = {**os.environ, "PYTHONPATH": str(ROOT / "client/python/src"), "no_proxy": "*", **variables}
        with self.out.open("wb") as out, self.err.open("wb") as err:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=out, stderr=err, env=environment, cwd=directory
            )
        self.requests, self.offset, self.seen = 0, 0, []

    def events(self, kind):
        with self.out.open("rb") as file:
            file.seek(self.offset)
            for line in itertools.takewhile(lambda line: line.endswith(b"\n"), file):
                self.offset += len(line)
                self.seen.append(json.loads(line))
        return [event for event in self.seen if event.get("event") == kind]

    def wait_for(self, kind, count=1):
        until(lambda: self.process.poll() is not None or len(self.events(kind)) >= count)
        assert len(self.events(kind)) >= count, self.log
        return self.events(kind)

    @property
    def log(self):
        return self.err.read_text()

    def send(self, method, *arguments, **options):
        self.requests += 1
        self.process.stdin.write(json.dumps([method, arguments, options]).encode() + b"\n")
        self.process.stdin.flush()

    def reply(self, method, *arguments, **options):
        self.send(method, *arguments, **options)
        return self.wait_for("reply", self.requests)[-1]

    def call(self, method, *arguments, **options):
        reply = self.reply(method, *arguments, **options)
        assert "error" not in reply, reply
        return reply["result"]

    def finish(self, status=0):
        self.process.stdin.close()
        assert self.process.wait(PATIENCE_SECONDS) == status, self.log
        return self

    def summary(self):
        """Waits for the exit, and returns the counts that are not 0."""
        return {name: count for name, count in self.finish().events(None)[-1].items() if count}


class Programs(contextlib.AbstractContextManager):
    """The programs of one queue. Keyword arguments replace parts of the configuration."""

    def __init__(self, directory, rust_worker=None, **config):
        self.directory, self.rust_worker, self.config, self.started = directory, rust_worker, config, []
        self.name = config["name"]

    def spawn(self, command, **variables):
        self.started.append(Program(command, self.directory, **variables))
        return self.started[-1]

    def producer(self, **changes):
        config = {**self.config, **changes}
        is_node = config["language"] == "typescript"
        command = ["node", HERE / "app.mjs"] if is_node else [sys.executable, HERE / "app.py"]
        return self.spawn(command, SCENARIO=json.dumps(config))

    def worker(self, *flags, options=None, **changes):
        config = {**self.config, "worker": options or {}, **changes}
        commands = {"typescript": [*NODE_COMMAND, HERE / "app.mjs"], "rust": [self.rust_worker]}
        command = commands.get(config["language"], [*PYTHON_COMMAND, HERE / "app.py"])
        return self.spawn([*command, "--json", *flags], SCENARIO=json.dumps(config))

    def drain(self, **options):
        return self.worker("--drain", options=options).finish()

    def __exit__(self, *_):
        for program in self.started:
            program.process.kill()
            program.process.wait()
            # pytest shows this for a test that fails.
            print(program.process.args, program.log[-2000:], file=sys.stderr)


def entries(db, stream):
    return [dict(zip(fields[::2], fields[1::2], strict=True)) for _, fields in db("XRANGE", stream, "-", "+")]

"""Runs short Node programs that a test spells out."""

import json
import subprocess
from pathlib import Path

import pytest
from programs import NODE_COMMAND, ROOT, Program, Programs, numbers

PACKAGE = ROOT / "client/typescript"
only_typescript = pytest.mark.parametrize("language", ["typescript"])
PRELUDE = f"""
import {{ setTimeout as sleep }} from "node:timers/promises";
import {{ Fatal, isChildProcess, Queue, RetryAfter }} from {json.dumps(str(PACKAGE / "dist/index.js"))};
const q = new Queue(process.env.URL, process.env.QUEUE);
const emit = (event, value) => console.log(JSON.stringify({{ event, value, pid: process.pid }}));
const hang = () => sleep(3_600_000);
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
const crash = () => process.kill(process.pid, "SIGKILL");
"""


def write(app: Programs, source: str) -> Path:
    if not (modules := app.directory / "node_modules").exists():
        modules.symlink_to(PACKAGE / "node_modules")
    path = app.directory / f"source-{next(numbers)}.mjs"
    path.write_text(PRELUDE + source)
    return path


def command(app: Programs, source: str | Path, *flags: str) -> Program:
    path = source if isinstance(source, Path) else write(app, source)
    return app.spawn([*NODE_COMMAND, path, "--json", *flags], URL=app.config["url"], QUEUE=app.name)


def script(app: Programs, source: str) -> Program:
    return app.spawn(["node", write(app, source)], URL=app.config["url"], QUEUE=app.name)


def values(program: Program, kind: str) -> list:
    return [event.get("value") for event in program.events(kind)]


def has_ended(pid: int) -> bool:
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False).stdout
    return state.strip()[:1] in ("", "Z")

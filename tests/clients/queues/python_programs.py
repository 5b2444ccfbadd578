"""Runs Python programs whose source is part of a test."""

import textwrap
from collections.abc import Sequence
from pathlib import Path

import pytest
from programs import PYTHON_COMMAND, Program, Programs, entries

only_python = pytest.mark.parametrize("language", ["python"])
PRELUDE = """
import asyncio, json, os, signal, sys, threading, time
from weir_queue import *

URL, NAME = {url!r}, {name!r}
q = Queue(URL, NAME)

def emit(event, **fields):
    os.write(1, json.dumps(dict(event=event, pid=os.getpid(), **fields)).encode() + b"\\n")

def hang():
    threading.Event().wait()
"""


def write(app: Programs, source: str, path: str = "program.py") -> None:
    (app.directory / path).write_text(PRELUDE.format(**app.config) + textwrap.dedent(source))


def start(app: Programs, source: str, *flags: str, command: Sequence[str] = PYTHON_COMMAND) -> Program:
    write(app, source)
    return app.spawn([*command, "program.py", "--json", *flags])


def dead_errors(db, queue) -> list[str]:
    return [letter["dead-error"].partition("\n")[0] for letter in entries(db, f"{{{queue.name}}}:dead")]


def has_ended(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except OSError:
        return True

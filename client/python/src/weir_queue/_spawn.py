"""Starts a child process as a new interpreter, which imports the program's modules again."""

import hashlib
import importlib
import json
import multiprocessing.spawn
import os
import sys
from collections.abc import Sequence
from multiprocessing.connection import Connection
from typing import Any

from . import _django, _loading
from ._attempt import describe
from ._child import serve_parent
from ._options import Definition, defined
from ._signals import ignore_signals

VARIABLE = "WEIR_QUEUE_SPAWNED"
PROGRAM = f"""
import json, os, sys
plan = json.loads(os.environ.pop({VARIABLE!r}))
sys.path[:] = plan["process"]["sys_path"]
from weir_queue._spawn import main
main(plan, int(sys.argv[1]))
"""

command_line: list[Any] | None = None
"""The modules and the Django settings that the `weir-queue` command has loaded."""


def plan_of(definition: Definition) -> str:
    """Describes the process as `multiprocessing` does for its own children."""
    process = multiprocessing.spawn.get_preparation_data("weir-queue")
    del process["authkey"]
    process["sys_path"] = list(map(os.fspath, process["sys_path"]))
    handlers = [each.function for each in definition.handlers]
    hooks = definition.hooks
    functions = [*handlers, *hooks.on_start, *hooks.on_stop, *(layer.open for layer in hooks.middleware)]
    modules = {getattr(each, "__module__", None) or "__main__" for each in functions}
    return json.dumps(
        {
            "process": process,
            "command_line": command_line,
            "django": _django.is_in_use() and "DJANGO_SETTINGS_MODULE" in os.environ,
            "modules": [name for name in sys.modules if name in modules],
            "worker": identity_of(definition),
            "tasks": sorted(definition.tasks),
        }
    )


def identity_of(definition: Definition) -> str:
    """It is hashed, because the URL may have a password."""
    return hashlib.sha256(repr((definition.stream.address, definition.group)).encode()).hexdigest()


def replace_process(plan: str, pipe: Connection) -> None:
    os.set_inheritable(pipe.fileno(), True)
    os.execve(sys.executable, [sys.executable, "-c", PROGRAM, str(pipe.fileno())], {**os.environ, VARIABLE: plan})


def main(plan: dict[str, Any], descriptor: int) -> None:
    ignore_signals()
    os.set_inheritable(descriptor, False)
    pipe = Connection(descriptor)
    try:
        definition = find_worker(plan, load_program(plan))
    except Exception as error:  # noqa: BLE001 - The parent raises it.
        pipe.send(f"it could not load the program: {describe(error)}")
    else:
        serve_parent(definition, defined, pipe)


def load_program(plan: dict[str, Any]) -> Sequence[Definition]:
    _loading.is_loading = True
    if plan["command_line"]:
        multiprocessing.spawn.prepare({name: plan["process"][name] for name in ("sys_argv", "dir")})
        importlib.import_module("._cli", __package__).load_again(*plan["command_line"])
    else:
        multiprocessing.spawn.prepare(plan["process"])
        if plan["django"]:
            _django.load_project_if_possible()
        for name in plan["modules"]:
            importlib.import_module(name)
    _loading.is_loading = False
    return defined


def find_worker(plan: dict[str, Any], definitions: Sequence[Definition]) -> Definition:
    definition = next((each for each in definitions if identity_of(each) == plan["worker"]), None)
    if not definition:
        raise LookupError(
            "importing the program does not define this worker; to spawn it, define it in a module's body"
        )
    if missing := set(plan["tasks"]) - definition.tasks.keys():
        raise LookupError(f"importing the program does not define the task {min(missing)!r}; restart the worker")
    return definition

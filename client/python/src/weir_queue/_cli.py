"""Runs the workers that the modules define, until SIGINT or SIGTERM. A second signal ends the grace period."""

import argparse
import dataclasses
import importlib
import json
import logging
import os
import sys
from pathlib import Path

from . import _spawn
from ._django import load_project, load_project_if_possible, needs_setup
from ._errors import QueueError
from ._exit import limit_exit
from ._options import PROCESSES_MAX, defined
from ._runner import Runner
from ._units import integer, milliseconds
from ._worker import Summary

EXAMPLES = """examples:
  weir-queue hooks.py
  weir-queue shop.mail shop.billing --grace 2m
  weir-queue --django mysite.settings --processes 4
  weir-queue hooks.py --drain --json"""


def load(parser: argparse.ArgumentParser, name: str) -> None:
    path = Path(name).resolve() if name.endswith(".py") else None
    if path:
        if not path.is_file():
            parser.error(f"there is no file {name!r}")
        root = next(parent for parent in path.parents if not (parent / "__init__.py").exists())
        sys.path.insert(0, str(root))
        name = ".".join(path.relative_to(root).with_suffix("").parts)
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as error:
        if not f"{name}.".startswith(f"{error.name}."):
            raise
        parser.error(f"there is no module {name!r}; give a name such as shop.mail, or a .py file")
    if path and Path(getattr(module, "__file__", "")) != path:
        parser.error(f"another module is already named {name!r}; rename the file")


def make_parser() -> argparse.ArgumentParser:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("weir-queue", description=__doc__, epilog=EXAMPLES, formatter_class=formatter)
    parser.add_argument("modules", nargs="*", metavar="MODULE", help="a module name or a .py file")
    parser.add_argument("--drain", action="store_true", help="exit once no job is waiting, running or retrying")
    parser.add_argument(
        "--grace", default="25s", metavar="DURATION", help="the wait for running jobs at shutdown (25s)"
    )
    parser.add_argument("--json", action="store_true", help="print the final counts as JSON")
    parser.add_argument("--processes", type=int, metavar="N", help="run each worker's handlers in N child processes")
    parser.add_argument("--start-method", choices=["fork", "spawn"], help="how child processes start (fork)")
    parser.add_argument(
        "--django",
        metavar="SETTINGS",
        help="set up Django first (DJANGO_SETTINGS_MODULE); without MODULE, load each application's `tasks` and run TASKS",
    )
    return parser


def load_before_django(parser: argparse.ArgumentParser, modules: list[str]) -> None:
    """A module may prepare the environment that the settings read, so Django is set up as late as possible."""
    try:
        for name in modules:
            load(parser, name)
    except Exception as error:
        if not needs_setup(error):
            raise
        # The interrupted modules are imported again, and would define their workers twice.
        handlers = [handler for each in defined for handler in each.handlers]
        if any(getattr(handler.function, "__module__", __name__) not in sys.modules for handler in handlers):
            parser.error("a module uses Django's models after it has defined a worker; pass --django SETTINGS")
    load_project_if_possible()


def load_all(parser: argparse.ArgumentParser, modules: list[str], settings: str | None) -> None:
    sys.path.insert(0, os.getcwd())
    if settings:
        os.environ["DJANGO_SETTINGS_MODULE"] = settings
    if settings or (os.environ.get("DJANGO_SETTINGS_MODULE") and not modules):
        try:
            load_project(discover=not modules)
        except ModuleNotFoundError as error:
            parser.error(f"cannot set up Django: {error}; run this in the directory and environment of manage.py")
    elif not modules:
        parser.error("give a MODULE, or a Django project with --django")
    elif os.environ.get("DJANGO_SETTINGS_MODULE"):
        load_before_django(parser, modules)
    for name in modules:
        load(parser, name)
    if not defined and not modules:
        settings = os.environ["DJANGO_SETTINGS_MODULE"]
        parser.error(
            f"{settings} has no WeirBackend in TASKS, and its applications define no worker; name the settings that manage.py uses"
        )
    if not defined:
        parser.error("the modules define no worker; define one with @queue.worker() or @queue.task()")


def load_again(modules: list[str], settings: str | None) -> None:
    """A spawned child process starts here."""
    load_all(make_parser(), modules, settings)
    configure_logging()


def configure_logging() -> None:
    """This does nothing if a module has given the root logger a handler."""
    handler = logging.StreamHandler()
    handler.addFilter(lambda record: not is_printed(record))
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s", handlers=[handler])


def is_printed(record: logging.LogRecord) -> bool:
    """Whether a handler below the root logger writes the record to the same stream, as Django's does under DEBUG."""
    logger = logging.getLogger(record.name)
    while logger.parent:
        for handler in logger.handlers:
            is_console = isinstance(handler, logging.StreamHandler) and handler.stream is sys.stderr
            # Other filters may count their calls, so they must not run twice.
            is_known = all(type(each).__name__ == "RequireDebugTrue" for each in handler.filters)
            if is_console and is_known and record.levelno >= handler.level and handler.filter(record):
                return True
        logger = logger.parent
    return False


def work(options: argparse.Namespace) -> Summary:
    for definition in defined:
        if options.processes and not definition.is_callback:
            definition.processes = options.processes
        definition.start_method = options.start_method or definition.start_method
    _spawn.command_line = [options.modules, options.django]
    runner, status = Runner(defined, {"drain": options.drain, "grace": options.grace, "exit_if_blocked": True}), 1
    try:
        summary, status = runner.run_blocking(waits_for_threads=False), 0
        return summary
    finally:
        if seconds := runner.exit_seconds(has_failed=status != 0):
            limit_exit(seconds, status)


def main() -> None:
    parser = make_parser()
    options = parser.parse_args()
    try:
        milliseconds("--grace", options.grace)
        if options.processes is not None:
            integer("--processes", options.processes, PROCESSES_MAX)
    except ValueError as error:
        parser.error(str(error))
    try:
        load_all(parser, options.modules, options.django)
        configure_logging()
        summary = dataclasses.asdict(work(options))
    except QueueError as error:
        sys.exit(f"weir-queue: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
    print(json.dumps(summary) if options.json else ", ".join(f"{count} {name}" for name, count in summary.items()))

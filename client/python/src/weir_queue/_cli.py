"""Runs the workers that the modules define, until SIGINT or SIGTERM. A second signal ends the grace period."""

import argparse
import dataclasses
import importlib
import json
import logging
import os
import sys
from pathlib import Path

from ._errors import QueueError
from ._queue import defined, run
from ._units import milliseconds

EXAMPLES = """examples:
  weir-queue hooks.py
  weir-queue shop.mail shop.billing --grace 2m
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


def main() -> None:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("weir-queue", description=__doc__, epilog=EXAMPLES, formatter_class=formatter)
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="a module name or a .py file")
    parser.add_argument("--drain", action="store_true", help="exit once no job is waiting, running or retrying")
    parser.add_argument("--grace", default="25s", metavar="DURATION", help="the wait for running jobs at shutdown (25s)")
    parser.add_argument("--json", action="store_true", help="print the final counts as JSON")
    options = parser.parse_args()
    try:
        milliseconds("--grace", options.grace)
    except ValueError as error:
        parser.error(str(error))
    sys.path.insert(0, os.getcwd())
    try:
        for name in options.modules:
            load(parser, name)
        if not defined:
            parser.error("the modules define no worker; define one with @queue.worker()")
        # This does nothing if a module has configured logging.
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
        summary = dataclasses.asdict(run(drain=options.drain, grace=options.grace))
    except QueueError as error:
        sys.exit(f"weir-queue: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
    print(json.dumps(summary) if options.json else ", ".join(f"{count} {name}" for name, count in summary.items()))

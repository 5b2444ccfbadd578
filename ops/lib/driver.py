"""The command line, working directory and error handling of every drill and benchmark."""

import argparse
import contextlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from redis.exceptions import RedisClusterException, RedisError

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = {"weir": "the server to test", "weir-sim": "the simulator", "writers": "the load generator"}


class Failure(Exception):
    """A check or a step failed."""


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
    if found := shutil.which(text) or shutil.which(f"./{text}"):
        return Path(found).absolute()
    raise argparse.ArgumentTypeError(f"cannot find the program {text!r}; run `ops/setup` and `just build`")


def existing_directory(text: str) -> Path:
    if not Path(text).is_dir():
        raise argparse.ArgumentTypeError(f"{text!r} is not a directory")
    return Path(text)


def argument_parser(description: str | None, *programs: str, shards: bool = False) -> argparse.ArgumentParser:
    """Has --weir, --dir, --json, and an option for the path of each of the other `programs`."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("weir", *programs):
        default, purpose = str(ROOT / "target/release" / name), f"{PROGRAMS[name]} (target/release/{name})"
        parser.add_argument(f"--{name}", type=program, default=default, metavar="PATH", help=purpose)
    if shards:
        parser.add_argument("--shards", type=positive, help="number of shards (one per initial node)")
    parser.add_argument("--dir", type=existing_directory, help="where to put data and logs (the temporary directory)")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    return parser


def progress(message: str) -> None:
    print(time.strftime("%H:%M:%S"), message, file=sys.stderr, flush=True)

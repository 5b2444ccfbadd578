"""The libraries and scenarios of releases, from the git history, and the data of released nodes."""

import contextlib
import json
import os
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from lib.testbed import Cluster
from local_cluster import PLAIN
from programs import ROOT, Program, Programs, until

COMMITS = {"0.1.3": "b58f5454", "0.1.4": "114a35e2"}


def extract(tree: Path, *paths: str, release: str = "0.1.3") -> None:
    commit = COMMITS[release]
    if "OLDEST_CLIENTS" in os.environ:
        pytest.skip(f"release {release} needs redis-py 8 and ioredis 6")
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    assert archive.returncode == 0, f"cannot read commit {commit}; in a shallow clone, run `git fetch --unshallow`"
    subprocess.run(["tar", "-xf", "-"], input=archive.stdout, cwd=tree, check=True)


def build(tree: Path, release: str = "0.1.3") -> Path:
    extract(tree, "client/python", "client/typescript", "tests/clients/queues", release=release)
    (tree / "client/typescript/node_modules").symlink_to(ROOT / "client/typescript/node_modules")
    # Type checks would take most of the time, and depend on the current versions of the dependencies.
    path = tree / "client/typescript/tsconfig.json"
    config = json.loads(path.read_text())
    config["compilerOptions"].update(noCheck=True, noResolve=True, types=[])
    path.write_text(json.dumps(config))
    subprocess.run(["node", "build.mjs"], cwd=tree / "client/typescript", check=True)
    return tree


@contextlib.contextmanager
def upgraded_node(weir: Path, directory: Path, release: str) -> Iterator[Cluster]:
    """Runs a node on the data of a release. The upgrade is not finalized, so it keeps that format level."""
    with tarfile.open(ROOT / f"tests/data/release-{release}/node.tar.gz") as archive:
        archive.extractall(directory, filter="data")
    with contextlib.closing(Cluster(weir, directory, 1, plain_ports=True)) as node:
        node.spawn(1)
        with redis.Redis("127.0.0.1", node.port(1) + PLAIN, db=1) as client:

            def is_ready() -> bool:
                with contextlib.suppress(redis.RedisError):
                    return bool(client.set("probe", 1))
                return False

            until(is_ready)
        yield node


class ReleasedPrograms(Programs):
    """Runs the programs and libraries in `tree`, which comes from `build`."""

    def __init__(self, tree: Path, directory: Path, **config: Any) -> None:
        super().__init__(directory, **config)
        self.tree = tree

    def spawn(self, command: list[str | Path], **variables: str) -> Program:
        moved = [self.tree / word.relative_to(ROOT) if isinstance(word, Path) else word for word in command]
        return super().spawn(moved, **variables, PYTHONPATH=str(self.tree / "client/python/src"))

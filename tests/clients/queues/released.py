"""The libraries and scenarios of release 0.1.3, from the git history."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from programs import ROOT, Program, Programs

COMMIT = "b58f5454"


def extract(tree: Path, *paths: str) -> None:
    if "OLDEST_CLIENTS" in os.environ:
        pytest.skip("release 0.1.3 needs redis-py 8 and ioredis 6")
    archive = subprocess.run(["git", "archive", COMMIT, *paths], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    assert archive.returncode == 0, f"cannot read commit {COMMIT}; in a shallow clone, run `git fetch --unshallow`"
    subprocess.run(["tar", "-xf", "-"], input=archive.stdout, cwd=tree, check=True)


def build(tree: Path) -> Path:
    extract(tree, "client/python", "client/typescript", "tests/clients/queues")
    (tree / "client/typescript/node_modules").symlink_to(ROOT / "client/typescript/node_modules")
    # Type checks would take most of the time, and depend on the current versions of the dependencies.
    path = tree / "client/typescript/tsconfig.json"
    config = json.loads(path.read_text())
    config["compilerOptions"].update(noCheck=True, noResolve=True, declaration=False, types=[])
    path.write_text(json.dumps(config))
    subprocess.run(["node", "build.mjs"], cwd=tree / "client/typescript", check=True)
    return tree


class ReleasedPrograms(Programs):
    """Runs the programs and libraries in `tree`, which comes from `build`."""

    def __init__(self, tree: Path, directory: Path, **config: Any) -> None:
        super().__init__(directory, **config)
        self.tree = tree

    def spawn(self, command: list[str | Path], **variables: str) -> Program:
        moved = [self.tree / word.relative_to(ROOT) if isinstance(word, Path) else word for word in command]
        return super().spawn(moved, **variables, PYTHONPATH=str(self.tree / "client/python/src"))

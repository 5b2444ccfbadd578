"""Runs cargo and reads the layout of the workspace."""

import json
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]


class Crate(NamedTuple):
    name: str
    version: str
    directory: Path
    publishable: bool


class Workspace(NamedTuple):
    crates: list[Crate]
    target: Path


def cargo(*arguments: str | Path, cwd: Path = ROOT) -> str:
    """Returns cargo's standard output, or exits if it fails."""
    result = subprocess.run(["cargo", *arguments], cwd=cwd, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        sys.exit(f"cargo {arguments[0]} failed with status {result.returncode}")
    return result.stdout


def read_workspace() -> Workspace:
    metadata = json.loads(cargo("metadata", "--no-deps", "--format-version=1"))
    crates = [
        Crate(package["name"], package["version"], Path(package["manifest_path"]).parent, package["publish"] != [])
        for package in metadata["packages"]
    ]
    return Workspace(crates, Path(metadata["target_directory"]))


def path_dependency(name: str, directory: Path) -> str:
    """Returns a line for a dependency table of Cargo.toml."""
    return f"{name} = {{ path = {json.dumps(str(directory), ensure_ascii=False)} }}"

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


def llvm_tools() -> Path:
    """Returns a directory with the tools of rustc's LLVM version: rustup's llvm-tools, or else those of conda-forge."""
    libraries = subprocess.check_output(["rustc", "--print=target-libdir"], cwd=ROOT, text=True).strip()
    bundled = Path(libraries).with_name("bin")
    if (bundled / "llvm-profdata").exists():
        return bundled
    installed = subprocess.run([ROOT / "ops/conda-install", "llvm-tools"], stdout=subprocess.PIPE, text=True, check=False)
    if installed.returncode:
        sys.exit("found no tools for rustc's version of LLVM; run `rustup component add llvm-tools`")
    return Path(installed.stdout.strip())


def path_dependency(name: str, directory: Path) -> str:
    """Returns a line for a dependency table of Cargo.toml."""
    return f"{name} = {{ path = {json.dumps(str(directory), ensure_ascii=False)} }}"

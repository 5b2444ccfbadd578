"""Installs an example outside the checkout, tests it, and makes two releases of it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from lib.driver import ROOT, Failure, progress

from .catalog import RUNS, Edit, Example

STEP_SECONDS = 600
BUILT = shutil.ignore_patterns("node_modules", "dist", ".venv", "__pycache__")


class Installation:
    def __init__(self, example: Example, parent: Path, weir: Path, runs: bool) -> None:
        self.example, self.weir = example, weir
        self.source = ROOT / "client" / example.language / "examples" / example.folder
        self.directory = parent / example.folder
        search_path = f"{self.directory}/.venv/bin:{self.directory}/node_modules/.bin:{os.environ['PATH']}"
        self.environment = {"PATH": search_path, "PYTHONPATH": "", "WEIR_BIN": str(weir)}
        self.environment["PYTHONDONTWRITEBYTECODE"] = ""  # Otherwise every restart compiles the framework again.

        progress(f"{example.folder}: installing it and running its tests")
        shutil.copytree(self.source, self.directory, ignore=BUILT)
        if example.language == "python":
            self._install_wheel()
            self.run("pytest")
        else:
            self._install_tarball(parent / "packages")
            self.run("npm", "test")

        tasks = self._edit((self.source / example.tasks_file).read_text(), example.short_times) + example.faults
        if runs:
            tasks = self._edit(tasks, RUNS[example.language])
        self.options = next(line for line in tasks.splitlines() if "backoff" in line)
        self.old_release = self._release("old", tasks)
        self.new_release = self._release("new", self._edit(tasks, example.new_task))

    def run(self, *command: str | Path, **variables: str) -> None:
        result = subprocess.run(
            command,
            cwd=self.directory,
            env=os.environ | self.environment | variables,
            capture_output=True,
            text=True,
            timeout=STEP_SECONDS,
            check=False,
        )
        if result.returncode != 0:
            raise Failure(
                f"`{' '.join(map(str, command))}` failed in {self.directory}:\n{result.stdout}{result.stderr}"
            )

    def _install_wheel(self) -> None:
        pip = [sys.executable, "-m", "pip"]
        self.run(*pip, "wheel", "--no-deps", ROOT / "client/python")
        self.run(sys.executable, "-m", "venv", "--without-pip", ".venv")
        wheels = self.directory.glob("*.whl")
        self.run(*pip, "--python=.venv", "install", "--no-compile", "--requirement=requirements.txt", *wheels)

    def _install_tarball(self, copy: Path) -> None:
        # Packing builds the package, which must not disturb tests that use the checkout's build.
        for language in ("python", "typescript"):
            shutil.copytree(ROOT / "client" / language, copy / language, ignore=BUILT)
        (copy / "typescript/node_modules").symlink_to(ROOT / "client/typescript/node_modules")
        self.run("npm", "pack", copy / "typescript")
        self.run("npm", "install", "--no-audit", "--prefer-offline", *self.directory.glob("*.tgz"))

    def _edit(self, text: str, edit: Edit) -> str:
        if text.count(edit.old) != 1:
            raise Failure(f"{self.source / self.example.tasks_file} must contain {edit.old!r} once; update catalog.py")
        return text.replace(edit.old, edit.new)

    def _release(self, name: str, tasks: str) -> Path:
        release = self.directory / name
        shutil.copytree(self.source, release, ignore=BUILT)
        (release / self.example.tasks_file).write_text(tasks)
        return release

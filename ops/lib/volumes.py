"""Small volumes that a drill can fill. Mounting them needs root."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

IN_NAMESPACE = "DRILL_UNSHARED"


def enter_mount_namespace() -> None:
    """Restarts the program in its own mount namespace, so that its volumes disappear however it ends."""
    if IN_NAMESPACE not in os.environ:
        os.execvpe("unshare", ["unshare", "--mount", sys.executable, *sys.argv], {**os.environ, IN_NAMESPACE: "1"})


@contextlib.contextmanager
def volume(path: Path, megabytes: int) -> Iterator[None]:
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", path], check=True)

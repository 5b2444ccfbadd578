"""A temporary PostgreSQL server for tests. It listens only on a Unix socket."""

import glob
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Self


class Postgres:
    def __enter__(self) -> Self:
        # Debian keeps the server's programs outside the PATH.
        initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None)
        if not initdb:
            raise FileNotFoundError("cannot find initdb; install PostgreSQL, as in `apt-get install postgresql`")
        self.programs = Path(initdb).resolve().parent
        # PostgreSQL refuses to run as root, and another user may have no access to TMPDIR.
        self.user = "nobody" if os.geteuid() == 0 else None
        self.directory = tempfile.mkdtemp(prefix="postgres-", dir="/tmp")
        if self.user:
            shutil.chown(self.directory, self.user)
        self.environment = {"PGHOST": self.directory, "PGPORT": "5432", "PGUSER": "postgres", "PGDATABASE": "postgres"}
        self.run("initdb", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-sync")
        self.run("pg_ctl", "start", "--log=log", f"--options=-h '' -k {self.directory}")
        return self

    def __exit__(self, *_: object) -> None:
        self.run("pg_ctl", "stop", "--mode=immediate")
        shutil.rmtree(self.directory)

    def restart(self) -> None:
        self.run("pg_ctl", "restart", "--log=log")

    def run(self, program: str, *arguments: str) -> str:
        command = [str(self.programs / program), *arguments]
        environment = self.environment | {"PGDATA": "data", "LC_ALL": "C"}
        return subprocess.check_output(command, cwd=self.directory, env=environment, user=self.user, text=True)

"""A PostgreSQL primary with two standbys. As on Weir, a commit waits until two of the three have synced it."""

import contextlib
import os
import pwd
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from lib.driver import Failure
from lib.testbed import TIMEOUT_SECONDS, reserve_ports, wait_until
from local_cluster import Node

from workers.programs import Program, rival_command
from workers.store import COMMIT_PROBES, DATA

SETTINGS = [
    "--listen_addresses=127.0.0.1",
    "--unix_socket_directories=",
    "--synchronous_standby_names=ANY 1 (*)",
    # The jobs fit in the cache, and no checkpoint falls into a measurement.
    "--shared_buffers=1GB",
    "--max_wal_size=16GB",
    "--checkpoint_timeout=1h",
]


class Schema(NamedTuple):
    table: str
    insert: str


SCHEMAS = {
    "Graphile": Schema(
        "graphile_worker._private_jobs",
        "SELECT count(*) FROM graphile_worker.add_jobs(array_fill("
        "('load', '{data}', null, null, null, null, null, null)::graphile_worker.job_spec, ARRAY[{jobs}]))",
    ),
    "River": Schema(
        "river_job",
        "INSERT INTO river_job (kind, args, max_attempts) SELECT 'load', '{data}', 25 FROM generate_series(1, {jobs})",
    ),
}


def run(*command: str | Path, directory: Path | None = None) -> str:
    result = subprocess.run(
        ["env", "LC_ALL=C", *command], cwd=directory, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    if result.returncode != 0:
        raise Failure(f"{' '.join(map(str, command))} failed:\n{result.stderr}")
    return result.stdout.strip()


class PostgresStore:
    def __init__(self, programs: Path, port: int, schema: Schema) -> None:
        self.programs, self.schema, self.url = programs, schema, f"postgres://postgres@127.0.0.1:{port}/postgres"

    def sql(self, *statements: str) -> str:
        commands = (f"--command={statement}" for statement in statements)
        return run(self.programs / "psql", "-XAtq", "--set=ON_ERROR_STOP=1", *commands, self.url)

    def clear(self) -> None:
        self.sql(f"TRUNCATE {self.schema.table} CASCADE")

    def fill(self, program: Program, jobs: int) -> None:
        self.sql(self.schema.insert.format(data=DATA, jobs=jobs), f"VACUUM ANALYZE {self.schema.table}")
        self.wait_for_standbys()

    def commit_times_ms(self) -> list[float]:
        output = self.sql("CREATE TABLE probe (n int)", r"\timing", *["INSERT INTO probe VALUES (1)"] * COMMIT_PROBES)
        return [float(time) for time in re.findall(r"Time: ([\d.]+) ms", output)]

    def wait_for_standbys(self) -> None:
        position = self.sql("SELECT pg_current_wal_flush_lsn()")
        query = f"SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn >= '{position}'"
        wait_until("both standbys have caught up", lambda: self.sql(query) == "2")


def unprivileged(directory: Path) -> list[str]:
    """PostgreSQL refuses to run as root. Gives the directory to another user, and returns the words that run as it."""
    if os.geteuid() != 0:
        return []
    user = pwd.getpwnam("nobody")
    directory.parent.chmod(0o711)
    shutil.chown(directory, user.pw_uid)
    return ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]


def stop(node: Node) -> None:
    # SIGKILL would leave its children and its shared memory behind.
    node.process.send_signal(signal.SIGQUIT)
    node.process.wait()


@contextlib.contextmanager
def start_postgres(programs: Path, rival: str, directory: Path, launcher: list[str]) -> Iterator[PostgresStore]:
    user = unprivileged(directory)
    options = ["--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-sync"]
    run(*user, programs / "initdb", *options, "n0", directory=directory)
    for standby in ("n1", "n2"):
        run("cp", "-a", "n0", standby, directory=directory)
        run(*user, "touch", f"{standby}/standby.signal", directory=directory)
    first_port, cleanup = reserve_ports(3)
    store = PostgresStore(programs, first_port, SCHEMAS[rival])

    def spawn(name: str, port: int) -> None:
        flags = ["-D", name, f"--port={port}", f"--primary_conninfo={store.url}", *SETTINGS]
        node = Node(name, port, [*user, *launcher, str(programs / "postgres"), *flags], directory)
        cleanup.callback(stop, node)
        wait_until("PostgreSQL is ready", lambda: "ready to accept" in node.log_path.read_text(), [node])

    with cleanup:
        for number in range(3):
            spawn(f"n{number}", first_port + number)
        store.wait_for_standbys()
        run(*rival_command(rival), store.url, "1", "migrate")
        yield store

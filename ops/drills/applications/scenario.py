"""The events that one application goes through, and the checks at their end."""

import contextlib
import json
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple

import redis
from lib.driver import Failure, progress
from lib.testbed import Cluster, wait_until
from local_cluster import PLAIN

from .catalog import QUEUE, Deployment
from .install import Installation
from .instance import Instance
from .postgres import Postgres
from .traffic import Traffic

BAD_JOBS = 20
PHASES = 5


class Result(NamedTuple):
    name: str
    command: str
    options: str
    figures: dict[str, int]


def addresses(kind: str, count: int) -> list[str]:
    return [f"{kind}-{number}@example.com" for number in range(count)]


class Scenario:
    def __init__(self, deployment: Deployment, app: Installation, directory: Path, stack: contextlib.ExitStack) -> None:
        self.deployment, self.app = deployment, app
        directory.mkdir()
        cluster = stack.enter_context(contextlib.closing(Cluster(app.weir, directory, 3, plain_ports=True)))
        self.nodes = cluster.bootstrap(3, None)
        hosts = [f"127.0.0.1:{node.port + PLAIN}" for node in self.nodes]
        client = redis.Redis.from_url(f"redis://{hosts[0]}/1", decode_responses=True, socket_timeout=60)
        self.weir: Any = stack.enter_context(client)
        environment = app.environment | {"WEIR_URL": f"redis://{','.join(hosts)}/1"}

        self.database = stack.enter_context(Postgres()) if deployment.example.has_database else None
        if self.database:
            environment |= self.database.environment | {"DJANGO_SETTINGS_MODULE": "invites.settings"}
            app.run("python", "-m", "django", "migrate", "--run-syncdb", **environment)

        self.instances = [Instance(deployment, environment, directory / f"{name}.log") for name in ("first", "second")]
        self.traffic = Traffic([instance.port for instance in self.instances])
        stack.callback(self.traffic.close)
        for instance in self.instances:
            stack.callback(instance.close)

    def run(self, jobs: int) -> Result:
        reminders = addresses("remind", jobs // 20)
        invites = addresses("user", jobs - len(reminders))
        bad = [f"{'crash' if number % 2 else 'hang'}-{number}@example.com" for number in range(BAD_JOBS)]
        for number, email in enumerate(bad):
            invites[number * len(invites) // BAD_JOBS] = email

        began = time.monotonic()
        self._play(invites, reminders)
        self._wait("the queue is empty", lambda: self.traffic.is_idle() and self.weir.xlen(QUEUE) == 0)
        seconds = round(time.monotonic() - began)
        letters, effects = self._dead_letters(), self._effects()
        self._expect("dead jobs", [email for email, _ in letters], bad)
        self._expect("effects", effects.elements(), {*invites, *reminders} - {*bad})
        self._check_errors(letters)
        self._wait("the callback has logged each dead job", lambda: self._reported() >= {*bad})
        for instance in self.instances:
            instance.stop()
        self._expect("letters after the callback", [email for email, _ in self._dead_letters()], bad)

        figures = {
            "jobs": jobs,
            "jobs of the new task": len(reminders),
            "effects": effects.total(),
            "dead": len(letters),
        }
        for cause in ("Timeout", "Crashed", "LeaseExpired"):
            figures[f"dead with {cause}"] = sum(error.startswith(cause) for _, error in letters)
        figures |= {"restarts by the supervisor": sum(each.restarts for each in self.instances), "seconds": seconds}
        return Result(self.deployment.name, self.deployment.worker or self.deployment.web, self.app.options, figures)

    def _play(self, invites: list[str], reminders: list[str]) -> None:
        parts = (invites[n * len(invites) // PHASES : (n + 1) * len(invites) // PHASES] for n in range(PHASES))
        self._deploy("starting", self.app.old_release, self.instances)
        self._send(next(parts))
        if self.database:
            progress(f"{self.deployment.name}: restarting PostgreSQL")
            self.database.restart()

        self._send(next(parts))
        self._deploy("deploying the new task to one instance", self.app.new_release, self.instances[:1])
        self._add(reminders[::2])

        self._send(next(parts))
        self._deploy("rolling back", self.app.old_release, self.instances[:1])
        self._add(reminders[1::2])

        # These jobs are behind the reminders, which no instance can run now.
        self._send(next(parts))
        self._send(next(parts))
        self._expect("effects of an unknown task", self._effects().keys() & reminders[1::2], [])
        self._deploy("deploying the new task to both instances", self.app.new_release, self.instances)

    def _send(self, emails: list[str]) -> None:
        """Returns once a tenth of the jobs are done, so that the next event happens under load."""
        self.traffic.send(emails)
        self._wait("new jobs are done", lambda: len(self._effects().keys() & emails) >= len(emails) // 10)

    def _add(self, reminders: list[str]) -> None:
        pipeline = self.weir.pipeline()
        for email in reminders:
            pipeline.xadd(QUEUE, {"name": "remind", "data": json.dumps({"email": email})})
        pipeline.execute()

    def _deploy(self, event: str, release: Path, instances: list[Instance]) -> None:
        progress(f"{self.deployment.name}: {event}")
        for instance in instances:
            instance.deploy(release)

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        def poll() -> bool:
            time.sleep(0.2)
            self.traffic.is_idle()
            for instance in self.instances:
                instance.supervise()
            return condition()

        wait_until(f"{what} ({self.deployment.name})", poll, self.nodes)

    def _effects(self) -> Counter[str]:
        if self.database:
            return Counter(self.database.run("psql", "-XAtc", "SELECT email FROM invites_invitation").split())
        return Counter(self.weir.lrange("outbox", 0, -1))

    def _dead_letters(self) -> list[tuple[str, str]]:
        """Returns each letter's address and error."""
        letters = self.weir.xrange(f"{{{QUEUE}}}:dead")
        return [(json.loads(fields["data"])["email"], fields.get("dead-error", "")) for _, fields in letters]

    def _reported(self) -> set[str]:
        logs = "".join(instance.log.read_text(errors="replace") for instance in self.instances)
        return set(re.findall(r"could not invite (\S+@example\.com)", logs))

    def _check_errors(self, letters: list[tuple[str, str]]) -> None:
        expected: dict[str, tuple[str, ...]] = {"hang": ("Timeout:",), "crash": ("Crashed:",)}
        if not self.deployment.worker:
            # Another job can kill the process before a timeout is reported.
            expected = {"hang": ("Timeout:", "LeaseExpired:"), "crash": ("LeaseExpired:",)}
        for email, error in letters:
            if not error.startswith(expected[email.split("-")[0]]):
                raise Failure(f"{self.deployment.name}: the job for {email} died with the wrong error {error!r}")

    def _expect(self, what: str, found: Iterable[str], expected: Iterable[str]) -> None:
        difference = Counter(found)
        difference.subtract(expected)
        extra, missing = sorted(+difference), sorted(-difference)
        if extra or missing:
            details = f"{len(extra)} too many {extra[:5]}, {len(missing)} missing {missing[:5]}"
            raise Failure(f"{self.deployment.name}: {what}: {details}")

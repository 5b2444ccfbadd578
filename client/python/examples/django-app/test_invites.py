from collections.abc import Iterator

import django
import pytest
from django.core.management import call_command
from django.test import Client
from postgres import Postgres


@pytest.fixture(scope="session")
def database(weir_session_url: str) -> Iterator[Postgres]:
    with Postgres() as postgres, pytest.MonkeyPatch.context() as monkeypatch:
        variables = postgres.environment | {"WEIR_URL": weir_session_url, "DJANGO_SETTINGS_MODULE": "invites.settings"}
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        django.setup()
        call_command("migrate", run_syncdb=True)
        yield postgres


def invited() -> set[str]:
    from invites.models import Invitation

    return {invitation.email for invitation in Invitation.objects.all()}


def test_invitations_are_stored_through_a_database_restart(database: Postgres) -> None:
    from django.db import connection
    from invites.tasks import queue

    @queue.task
    def restart() -> None:
        database.restart()

    client = Client(SERVER_NAME="localhost")
    assert client.post("/invites", ["ann@example.com"], "application/json").status_code == 202
    restart.add()
    assert client.post("/invites", ["bob@example.com"], "application/json").status_code == 202

    assert queue.run(drain=True).failed == 0

    connection.close()  # The restart also broke the test's own connection.
    assert invited() >= {"ann@example.com", "bob@example.com"}


def test_a_job_is_added_only_when_its_transaction_commits(database: Postgres) -> None:
    from django.db import transaction
    from invites.tasks import invite, queue

    with transaction.atomic():
        invite.add("kept@example.com")
        with transaction.atomic():
            invite.submit("undone@example.com")
            transaction.set_rollback(True)
        assert queue.counts().waiting == 0
    assert [job.data for job in queue.jobs("waiting")] == [{"email": "kept@example.com"}]
    queue.run(drain=True)


def test_the_outbox_adds_each_job_once_although_its_relay_fails(database: Postgres) -> None:
    from django.db import transaction
    from invites import outbox
    from invites.models import OutboxJob
    from invites.tasks import queue

    with transaction.atomic():
        outbox.store("invite", email="cy@example.com")
    with transaction.atomic():
        outbox.relay()
        transaction.set_rollback(True)  # The relay has crashed between the two commits.
    outbox.relay()
    assert (queue.counts().waiting, OutboxJob.objects.count()) == (1, 0)
    queue.run(drain=True)
    assert "cy@example.com" in invited()

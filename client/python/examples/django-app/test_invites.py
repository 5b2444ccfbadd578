from collections.abc import Iterator

import django
import pytest
from django.core.management import call_command
from django.test import Client
from postgres import Postgres


@pytest.fixture
def database(weir_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Postgres]:
    with Postgres() as postgres:
        variables = postgres.environment | {"WEIR_URL": weir_url, "DJANGO_SETTINGS_MODULE": "invites.settings"}
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        django.setup()
        call_command("migrate", run_syncdb=True)
        yield postgres


def test_invitations_are_stored_through_a_database_restart(database: Postgres) -> None:
    from django.db import connection
    from invites.models import Invitation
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
    assert {invitation.email for invitation in Invitation.objects.all()} == {"ann@example.com", "bob@example.com"}

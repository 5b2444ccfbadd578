import pytest
import redis
from fastapi.testclient import TestClient


def test_an_invitation_reaches_the_outbox(weir_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEIR_URL", weir_url)
    from service import app

    with TestClient(app) as client, redis.Redis.from_url(weir_url, socket_timeout=None) as weir:
        assert client.post("/invites", json=["ann@example.com"]).status_code == 202
        assert weir.blmove("outbox", "sent", timeout=60) == b"ann@example.com"

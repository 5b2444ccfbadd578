"""The application's HTTP clients."""

import contextlib
import http.client
import json
import random
import threading
from concurrent.futures import Future, ThreadPoolExecutor

from lib.driver import Failure

CLIENTS = 8
EMAILS_PER_REQUEST = 20


class Traffic:
    def __init__(self, ports: list[int]) -> None:
        self.ports = ports
        self.clients = ThreadPoolExecutor(CLIENTS)
        self.closed = threading.Event()
        self.requests: list[Future[None]] = []

    def send(self, emails: list[str]) -> None:
        """Sends requests in the background, and repeats each until an instance replies."""
        for start in range(0, len(emails), EMAILS_PER_REQUEST):
            self.requests.append(self.clients.submit(self._post, emails[start : start + EMAILS_PER_REQUEST]))

    def is_idle(self) -> bool:
        """Also raises the error of a failed request."""
        while self.requests and self.requests[0].done():
            self.requests.pop(0).result()
        return not self.requests

    def close(self) -> None:
        self.closed.set()
        self.clients.shutdown()

    def _post(self, emails: list[str]) -> None:
        while not self.closed.is_set():
            connection = http.client.HTTPConnection("127.0.0.1", random.choice(self.ports), timeout=60)
            with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
                connection.request("POST", "/invites", json.dumps(emails), {"Content-Type": "application/json"})
                if (status := connection.getresponse().status) != http.HTTPStatus.ACCEPTED:
                    raise Failure(f"POST /invites got status {status}")
                return
            self.closed.wait(0.1)

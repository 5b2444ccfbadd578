import asyncio
import contextlib
import logging
import os
import signal
from collections.abc import AsyncIterator

from fastapi import FastAPI
from weir_queue import AsyncQueue, DeadJob, current_job

log = logging.getLogger(__name__)
queue = AsyncQueue(os.environ.get("WEIR_URL", "redis://127.0.0.1:7000/1"), "invites")
queue.configure_tasks(concurrency=8, attempts=5, timeout="30s")


@queue.task
def invite(email: str) -> None:
    current_job().write("RPUSH", "outbox", email)  # This commits with the job, exactly once.


@queue.on_dead_job
def report(dead: DeadJob) -> None:
    log.error("could not invite %s: %s", dead.data["email"], dead.error)


def exit_on_error(worker: asyncio.Task[object]) -> None:
    """Stops the server if its worker cannot go on, so that the supervisor restarts both."""
    if not worker.cancelled() and worker.exception():
        signal.raise_signal(signal.SIGTERM)


@contextlib.asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    worker = asyncio.create_task(queue.run())
    worker.add_done_callback(exit_on_error)
    yield
    queue.stop()
    await worker


app = FastAPI(lifespan=lifespan)


@app.post("/invites", status_code=202)
async def invites(emails: list[str]) -> None:
    for email in emails:
        await invite.options(id=f"invite-{email}").add(email)  # With an id, the client can safely repeat its request.

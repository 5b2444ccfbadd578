"""The examples, the drill's edits to their source, and the ways to run them."""

from typing import NamedTuple

QUEUE = "invites"


class Edit(NamedTuple):
    """Replaces a text that must occur once."""

    old: str
    new: str


class Example(NamedTuple):
    language: str
    folder: str
    tasks_file: str
    short_times: Edit
    faults: str
    """Code that is appended to the tasks' file."""
    new_task: Edit
    has_database: bool = False


class Deployment(NamedTuple):
    name: str
    example: Example
    web: str
    worker: str | None = None
    """Without a command for the worker, handlers run in the web server's process."""


PYTHON_TIMES = Edit('timeout="30s"', 'timeout="2s", lease="3s", backoff="2s"')
PYTHON_FAULTS = """
import signal, socket

@queue.middleware
def faults(job):
    if job.name == "invite" and job.data["email"].startswith("hang"):
        ours, theirs = socket.socketpair()
        ours.recv(1)
    if job.name == "invite" and job.data["email"].startswith("crash"):
        signal.raise_signal(signal.SIGKILL)
    yield
"""
NODE_FAULTS = """
queue.middleware(async (job, next) => {
  if (job.name === "invite" && job.data.email.startsWith("hang")) {
    // Only a child process can be stopped while it blocks the event loop.
    if (process.send) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    await new Promise(() => {});
  }
  if (job.name === "invite" && job.data.email.startsWith("crash")) process.kill(process.pid, "SIGKILL");
  await next();
});
"""
PYTHON_TASK = Edit("@queue.task", "@queue.task\ndef remind(email: str) -> None:\n    invite(email)\n\n@queue.task")
NODE_TIMES = Edit('timeout: "30s"', 'timeout: "2s", lease: "3s", backoff: "2s"')
NODE_TASK = Edit("{ invite }", "{ invite, remind: invite }")
RUNS = {"python": Edit("lease=", "runs=True, lease="), "typescript": Edit("lease:", "runs: true, lease:")}

DJANGO = Example(
    "python", "django-app", "invites/tasks.py", PYTHON_TIMES, PYTHON_FAULTS, PYTHON_TASK, has_database=True
)
FASTAPI = Example("python", "fastapi-app", "service.py", PYTHON_TIMES, PYTHON_FAULTS, PYTHON_TASK)
EXPRESS = Example("typescript", "express-app", "tasks.js", NODE_TIMES, NODE_FAULTS, NODE_TASK)

DEPLOYMENTS = [
    Deployment(
        "django", DJANGO, "python -m django runserver --noreload PORT", "weir-queue invites.tasks --processes 2"
    ),
    Deployment("fastapi", FASTAPI, "uvicorn service:app --port PORT"),
    Deployment("express", EXPRESS, "node server.js"),
    Deployment("express-children", EXPRESS, "node server.js --no-worker", "weir-queue tasks.js --processes 2"),
]

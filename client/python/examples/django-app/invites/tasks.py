import logging

from django.conf import settings
from weir_queue import DeadJob, Queue

from .models import Invitation

log = logging.getLogger(__name__)
queue = Queue(settings.WEIR_URL, "invites", on_commit=True)
queue.configure_tasks(attempts=5, timeout="30s")


@queue.task
def invite(email: str) -> None:
    # A job can run more than once, so its effect outside Weir must be idempotent.
    Invitation.objects.get_or_create(email=email)


@queue.on_dead_job
def report(dead: DeadJob) -> None:
    log.error("could not invite %s: %s", dead.data["email"], dead.error)

"""An outbox, for jobs that must not be lost between the commit in the database and the one in Weir."""

from django.conf import settings
from django.db import transaction
from weir_queue import NewJob, Queue

from .models import OutboxJob
from .tasks import queue

PAGE = 1000
# The relay must have its jobs in Weir before its own transaction deletes their rows.
at_once = Queue(settings.WEIR_URL, queue.name, on_commit=False)


def store(task: str, **arguments: object) -> None:
    """Call this inside the transaction. The arguments must be JSON values."""
    OutboxJob.objects.create(task=task, arguments=arguments)


@queue.task(timeout="5m")
def relay() -> None:
    """Moves the stored jobs to Weir. After a crash it sends some again, and Weir recognizes their ids."""
    while True:
        with transaction.atomic():
            rows = list(OutboxJob.objects.select_for_update(skip_locked=True).order_by("pk")[:PAGE])
            at_once.submit_many(NewJob(row.arguments, name=row.task, id=str(row.job_id)) for row in rows)
            OutboxJob.objects.filter(pk__in=[row.pk for row in rows]).delete()
        if len(rows) < PAGE:
            return


@queue.on_start
def schedule_relay() -> None:
    relay.options(every="1s", overlap="skip").schedule("outbox")

import uuid

from django.db import models


class Invitation(models.Model):
    email: "models.EmailField[str, str]" = models.EmailField(unique=True)


class OutboxJob(models.Model):
    """A job that has committed with its transaction, and may not have reached Weir yet."""

    job_id: "models.UUIDField[uuid.UUID, uuid.UUID]" = models.UUIDField(default=uuid.uuid4)
    task: "models.TextField[str, str]" = models.TextField()
    arguments = models.JSONField()

"""Carries trace context from a producer to the handler, if OpenTelemetry is installed."""

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext

try:
    from opentelemetry import propagate, trace

    tracer: trace.Tracer | None = trace.get_tracer("weir-queue")
except ImportError:
    tracer = None


def current_context() -> dict[str, str]:
    """Returns the fields to store with a new job, such as `traceparent`."""
    fields: dict[str, str] = {}
    if tracer:
        propagate.inject(fields)
    return fields


def handler_span(queue: str, job_id: str, fields: Mapping[str, str]) -> AbstractContextManager[object]:
    if not tracer:
        return nullcontext()
    attributes = {"messaging.system": "weir", "messaging.destination.name": queue, "messaging.message.id": job_id}
    parent = propagate.extract(fields)
    return tracer.start_as_current_span(f"process {queue}", parent, trace.SpanKind.CONSUMER, attributes)

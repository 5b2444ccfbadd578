"""Carries trace context from a producer to the handler, if OpenTelemetry is installed."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

try:
    from opentelemetry import context, propagate, trace

    tracer: trace.Tracer | None = trace.get_tracer("weir-queue")
except ImportError:
    tracer = None


def current_context() -> dict[str, str]:
    """Returns the fields to store with a new job, such as `traceparent`."""
    fields: dict[str, str] = {}
    if tracer:
        propagate.inject(fields)
    return fields


@contextmanager
def handler_span(queue: str, job_id: str, fields: Mapping[str, str]) -> Iterator[None]:
    if not tracer:
        yield
        return
    attributes = {"messaging.system": "weir", "messaging.destination.name": queue, "messaging.message.id": job_id}
    previous = context.attach(propagate.extract(fields))
    try:
        with tracer.start_as_current_span(f"process {queue}", kind=trace.SpanKind.CONSUMER, attributes=attributes):
            yield
    finally:
        context.detach(previous)

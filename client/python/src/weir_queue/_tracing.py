"""Traces a job from its producer to its result, by OpenTelemetry's conventions for messaging, if that is installed."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

try:
    from opentelemetry import context, propagate, trace

    tracer: trace.Tracer | None = trace.get_tracer("weir-queue")
except ImportError:
    tracer = None

JOB_FIELDS = frozenset(["data", "name", "key", "priority", "repairs", "timeout-ms", "max-attempts"])


def current_context() -> dict[str, str]:
    """Returns the fields to store with a new job, such as `traceparent`."""
    fields: dict[str, str] = {}
    if tracer:
        propagate.inject(fields)
    return fields


@contextmanager
def producer_span(operation: str, queue: str) -> Iterator[list[str]]:
    """Yields a list for the IDs of the added jobs."""
    ids: list[str] = []
    if not tracer:
        yield ids
        return
    attributes = attributes_of(operation, queue)
    with tracer.start_as_current_span(
        f"{operation} {queue}", kind=trace.SpanKind.PRODUCER, attributes=attributes
    ) as span:
        try:
            yield ids
        except Exception as error:
            span.set_attribute("error.type", type(error).__name__)
            raise
        if len(ids) == 1:
            span.set_attribute("messaging.message.id", ids[0])
        elif ids:
            span.set_attribute("messaging.batch.message_count", len(ids))


class AttemptSpan:
    """It ends when the server has the result, so it covers the commit, and does not wait for a handler that hangs."""

    span: trace.Span | None = None
    inner: context.Context | None = None

    def start(self, queue: str, group: str, job_id: str, fields: Mapping[str, str]) -> None:
        if not tracer:
            return
        if fields.keys() <= JOB_FIELDS and isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
            # There is nothing to record or pass on, and even a span that does nothing costs more than a short job.
            self.inner = context.Context()
        else:
            parent, attributes = propagate.extract(fields), attributes_of("process", queue)
            attributes |= {"messaging.consumer.group.name": group, "messaging.message.id": job_id}
            self.span = tracer.start_span(f"process {queue}", parent, trace.SpanKind.CONSUMER, attributes)
            self.inner = trace.set_span_in_context(self.span, parent)

    def activate(self) -> None:
        """The attempt's context variables are discarded with it, so nothing needs to be detached."""
        if self.inner is not None:
            context.attach(self.inner)

    def export(self) -> dict[str, str]:
        """Returns the fields that a child process passes to `resume`."""
        fields: dict[str, str] = {}
        if tracer:
            propagate.inject(fields, self.inner)
        return fields

    def resume(self, fields: Mapping[str, str]) -> None:
        if tracer:
            self.inner = propagate.extract(fields)

    def record(self, exception: BaseException) -> None:
        if (span := self.span) is not None:
            with suppress(Exception):  # Its `__str__` is the program's code, and must not stop the worker.
                span.record_exception(exception)

    def end(self, error: str | None) -> None:
        """The text of an error starts with its type and a colon."""
        span, self.span = self.span, None
        if span is None:
            return
        if error:
            span.set_attribute("error.type", error.partition(":")[0])
            span.set_status(trace.StatusCode.ERROR, error.partition("\n")[0])
        span.end()


def flush_spans() -> None:
    """A child process does not run the exit functions that it has inherited, which would do this."""
    if tracer and (flush := getattr(trace.get_tracer_provider(), "force_flush", None)):
        flush()


def attributes_of(operation: str, queue: str) -> dict[str, str]:
    return {
        "messaging.system": "weir",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": queue,
    }

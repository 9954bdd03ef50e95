"""Tracing with OpenTelemetry: `Client(tracer=Tracer())`. It needs the extra: pip install 'waxwing-mq[otel]'.

Spans follow the semantic conventions for messaging, and are the same in Go and TypeScript. They contain no keys,
headers or bodies.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from ._tracing import EndSpan, Tracing, without_headers
from ._wire import Fields
from ._worker import outcome_of, reason_of
from .errors import Postpone, RejectedError
from .records import Ack, Delivery, Message, Request

try:
    from opentelemetry import context, propagate, trace
    from opentelemetry.propagators.textmap import TextMapPropagator
except ModuleNotFoundError as missing:
    missing.add_note("waxwing_mq.otel needs OpenTelemetry; run: pip install 'waxwing-mq[otel]'")
    raise

__all__ = ["Tracer"]

_SCHEMA = "https://opentelemetry.io/schemas/1.43.0"

_Attributes = dict[str, str | int]


class Tracer(Tracing):
    """Gives each record that a client sends a span "send TOPIC", and each run of a handler a span "process TOPIC".

    Any number of clients and threads may share it.
    """

    def __init__(
        self, *, tracer_provider: trace.TracerProvider | None = None, propagator: TextMapPropagator | None = None
    ) -> None:
        """The defaults are the global provider and propagator, even if the program sets them later."""
        self._tracer = trace.get_tracer(__name__, tracer_provider=tracer_provider, schema_url=_SCHEMA)
        self._own_propagator = propagator

    def process(self, message: Message, *, group: str | None = None) -> AbstractContextManager[trace.Span]:
        """Runs a `with` block in a process span, with the baggage of a record that was read or fetched.

        The span links to the record's send span. That is also its parent, unless the caller is inside a span.
        """
        return self._process(message, group, trace.get_current_span())

    def _handling(self, job: Message | Request, group: str | None) -> AbstractContextManager[object]:
        # A span around `consume` or `respond` must not become the parent of all jobs.
        return self._process(job, group, trace.INVALID_SPAN)

    @property
    def _propagator(self) -> TextMapPropagator:
        return self._own_propagator or propagate.get_global_textmap()

    @contextmanager
    def _process(self, message: Message | Request, group: str | None, own: trace.Span) -> Iterator[trace.Span]:
        attributes = _attributes("process", message.topic)
        attributes["messaging.waxwing.publisher"] = message.publisher
        if isinstance(message, Message):
            attributes |= _position(message)
        if isinstance(message, Delivery):
            attributes["messaging.waxwing.attempt"] = message.attempt
        if group:
            attributes["messaging.consumer.group.name"] = group

        # Hide the current span during the extraction. Otherwise a record without a trace context would link to it.
        parent = self._propagator.extract(_carrier_of(message), trace.set_span_in_context(trace.INVALID_SPAN))
        sender = trace.get_current_span(parent).get_span_context()
        links = [trace.Link(sender)] if sender.is_valid else []
        if own.get_span_context().is_valid:
            parent = trace.set_span_in_context(own, parent)

        span = self._tracer.start_span(f"process {message.topic}", parent, trace.SpanKind.CONSUMER, attributes, links)
        token = context.attach(trace.set_span_in_context(span, parent))
        try:
            yield span
        except BaseException as error:
            if not isinstance(outcome_of(error), Postpone | GeneratorExit):  # These are no failures.
                _set_error(span, error)
            raise
        finally:
            context.detach(token)
            span.end()

    def _start_send(self, topic: str, headers: Fields) -> tuple[Fields, EndSpan]:
        span = self._tracer.start_span(f"send {topic}", None, trace.SpanKind.PRODUCER, _attributes("send", topic))
        written: dict[str, str] = {}
        self._propagator.inject(written, trace.set_span_in_context(span))

        # A forwarded record may carry an older trace context, and `inject` does not write every one of its headers.
        replaced = {name.lower() for name in written}
        if span.get_span_context().is_valid:
            replaced |= {name.lower() for name in self._propagator.fields}

        traced = without_headers(headers, replaced)
        for name, text in written.items():
            traced += name, text.encode()
        return traced, partial(_end_send, span)


def _carrier_of(message: Message | Request) -> dict[str, str]:
    """Returns the first value of each header. Names are also there in lower case, as most propagators want them."""
    carrier: dict[str, str] = {}
    for name, value in message.headers:
        text = (value or b"").decode(errors="replace")
        carrier.setdefault(name, text)
        carrier.setdefault(name.lower(), text)
    return carrier


def _attributes(operation: str, topic: str) -> _Attributes:
    return {
        "messaging.system": "waxwing",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": topic,
    }


def _position(record: Ack | Message) -> _Attributes:
    return {"messaging.destination.partition.id": str(record.partition), "messaging.waxwing.offset": record.offset}


def _end_send(span: trace.Span, outcome: Ack | BaseException | None) -> None:
    if isinstance(outcome, BaseException):
        _set_error(span, outcome)
    elif outcome:
        span.set_attributes(_position(outcome))
    span.end()


def _set_error(span: trace.Span, error: BaseException) -> None:
    code = error.code if isinstance(error, RejectedError) else ""
    span.set_attribute("error.type", code or type(error).__qualname__)
    span.set_status(trace.StatusCode.ERROR, reason_of(error))

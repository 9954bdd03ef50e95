"""The hook through which a tracer sees records. Only `otel`, which implements it, needs OpenTelemetry."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Container
from contextlib import AbstractContextManager

from ._wire import Fields
from .records import Ack, Message, Request

EndSpan = Callable[[Ack | BaseException | None], None]
"""Ends a send span with its outcome. None is a success without an offset, as of a request."""


def without_headers(headers: Fields, names: Container[str]) -> Fields:
    """Leaves out the headers with these names, in any case. `names` must be in lower case."""
    kept: Fields = []
    for name, value in zip(headers[::2], headers[1::2], strict=True):
        if name.lower() not in names:
            kept += name, value
    return kept


class Tracing(ABC):
    """What a client needs from the option `tracer`. The engine's thread never calls it."""

    @abstractmethod
    def _start_send(self, topic: str, headers: Fields) -> tuple[Fields, EndSpan]:
        """Starts a span, and returns the headers to send. Names and values alternate, as on the wire."""

    @abstractmethod
    def _handling(self, job: Message | Request, group: str | None) -> AbstractContextManager[object]:
        """Returns the context in which a handler runs."""

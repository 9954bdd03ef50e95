"""Starts and ends the spans of the records that a client sends."""

import os
import threading
from collections import deque
from collections.abc import Sequence
from itertools import zip_longest
from typing import Self

import msgpack

from ._native import start_thread
from ._producer import Producer, Receipt
from ._single import Packed
from ._tracing import EndSpan, Tracing, without_headers
from ._wire import Fields
from .records import Ack

# See "Idempotency keys" in PROTOCOL.md.
_TRACE_HEADERS = {prefix + name for prefix in ("", "ce_") for name in ("traceparent", "tracestate", "baggage")}


class Spans:
    """The send spans of one call, which end with its `with` block. Without a tracer it does nothing."""

    __slots__ = ("_acks", "_ends", "_tracer")

    def __init__(self, tracer: Tracing | None) -> None:
        self._tracer = tracer
        self._ends: list[EndSpan] = []
        self._acks: Sequence[Ack] = ()

    def start(self, topic: str, record: Fields) -> Fields:
        """Starts a span, and returns the record with the span's context in its headers."""
        if not self._tracer:
            return record

        key, headers, *rest = record
        headers, end = self._tracer._start_send(topic, headers or [])
        self._ends.append(end)
        return [key, headers or None, *rest]

    def start_packed(self, record: Packed) -> Packed:
        if not self._tracer:
            return record

        fields = msgpack.unpackb(record.blob)
        traced = self.start(record.topic, fields)

        # The digest omits trace headers, so that a repeat in another span matches.
        key, headers, *rest = fields
        untraced = [key, without_headers(headers or [], _TRACE_HEADERS) or None, *rest]
        return record._replace(blob=msgpack.packb(traced), hashed=msgpack.packb(untraced))

    def stored(self, *acks: Ack) -> None:
        """Tells the spans, in their order, where the records are."""
        self._acks = acks

    def detach(self) -> EndSpan:
        """Leaves it to the caller to end the last span."""
        return self._ends.pop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if self._ends:
            for end, ack in zip_longest(self._ends, self._acks):
                end(error or ack)


class QueuedSpans:
    """Ends the spans of `send` when their records have an outcome, in the order of the calls.

    It has a thread of its own, because ending a span may run an exporter, which must not block the engine's thread.
    """

    def __init__(self, producer: Producer) -> None:
        self._producer = producer
        self._open: deque[tuple[Receipt, EndSpan]] = deque()
        self._ending = threading.RLock()  # An exporter may publish, too.
        self._started = threading.Lock()  # The caller that gets it starts the thread. It is never released.

    def add(self, receipt: Receipt, end: EndSpan) -> None:
        self._open.append((receipt, end))
        is_first = self._started.acquire(blocking=False)
        if is_first:
            start_thread("waxwing spans", self._run, native=False)

        # If the exporter is slower than the caller, this bounds the queue.
        if self._first_is_finished():
            self.end_finished()

    def end_finished(self) -> None:
        # An exporter in another thread may wait for a lock of the caller, such as that of a logging handler.
        acquired = self._started.locked() and self._ending.acquire(timeout=1)
        if not acquired:
            return

        try:
            while self._first_is_finished():
                receipt, end = self._open.popleft()
                end(receipt._outcome())
        finally:
            self._ending.release()

    def _first_is_finished(self) -> bool:
        try:
            receipt, _ = self._open[0]
        except IndexError:
            return False
        return receipt.done()

    def _is_over(self) -> bool:
        engine = self._producer.engine
        return engine.closed or engine.pid != os.getpid()  # A fork copies this thread if it is a greenlet.

    def _run(self) -> None:
        while not self._is_over():
            self.end_finished()
            self._producer.room.block(lambda: self._is_over() or self._first_is_finished())

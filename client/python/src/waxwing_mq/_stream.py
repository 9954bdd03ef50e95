"""The base of subscriptions, group members and responders, which register again on each new connection."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod

from . import _wire as wire
from ._connection import Answer, Connection
from ._engine import Engine, backoff
from ._signal import Signal
from ._wire import Fields
from .errors import ClosedError, Failure


class Stream(ABC):
    """Its methods run in the engine's thread, unless they say otherwise."""

    def __init__(self, engine: Engine, what: str) -> None:
        self.engine = engine
        self.what = what
        self.id = next(engine.stream_ids)
        self.signal = Signal()
        self.connection: Connection | None = None  # The connection over which the registration was sent.
        self.accepted: Connection | None = None  # The same connection, once the broker has accepted it.
        self.epoch = 0  # Counts the registrations.
        self.opened = self.ended = False
        self.error: BaseException | None = None
        self._failures = 0
        self._last: Failure | None = None

    @abstractmethod
    def registration(self, connection: Connection) -> tuple[int, Fields]:
        """Returns the kind and the fields of the frame that registers the stream."""

    @abstractmethod
    def on_accepted(self, answer: Fields) -> None:
        """Handles the broker's answer to the registration."""

    @abstractmethod
    def on_frame(self, kind: int, fields: Fields) -> None:
        """Handles a frame that the broker has sent for this stream."""

    def tick(self) -> None:
        return

    def unsubscribe_fields(self) -> Fields:
        return [self.id, False, []]

    def check_process(self) -> None:
        if self.engine.pid != os.getpid():
            raise ClosedError(f"{self.what}: it belongs to the parent process; open another one after the fork")

    async def open(self) -> None:
        """Waits until the broker has accepted the stream. Returns without an error if the stream is stopped first."""
        engine = self.engine
        try:
            if not engine.closed and not self.ended:
                engine.streams[self.id] = self
                engine.dial()
                self.attach()
                await self.signal.wait(lambda: self.opened or self.ended, engine.config.timeout)
        finally:
            if not self.opened:
                self.end(engine.give_up(self.what, last=self._last))

        if not self.opened and self.error:
            raise self.error

    def attach(self) -> None:
        """Registers the stream on the engine's current connection, unless that is already done."""
        connection = self.engine.connection
        if self.ended or not connection or connection is self.connection:
            return

        kind, fields = self.registration(connection)
        self.connection = connection
        self.accepted = None
        self.epoch += 1
        epoch = self.epoch

        try:
            connection.request(kind, fields, lambda answer: self._on_answer(epoch, answer))
        except (TypeError, ValueError, OverflowError) as error:  # An argument that msgpack cannot encode.
            self.detach()
            self.end(error)

    def detach(self) -> None:
        self.connection = self.accepted = None

    def _on_answer(self, epoch: int, answer: Answer) -> None:
        # Ignore the answer to an earlier registration. After a lost connection, the engine attaches the stream again.
        if epoch != self.epoch or not self.connection or answer is None:
            return
        if isinstance(answer, Failure):
            self.on_refused(answer)
            return

        self.accepted = self.connection
        self._failures = 0
        self.on_accepted(answer)
        self.opened = True
        self.signal.notify()

    def on_refused(self, failure: Failure) -> None:
        self.detach()
        if not failure.retry and not failure.unknown:
            self.end(failure.error(self.what))
            return

        self._last = failure
        self._failures = self._failures + 1
        self.engine.loop.call_later(backoff(self._failures, 0.25), self.attach)

    def on_push(self, connection: Connection, kind: int, fields: Fields) -> None:
        if connection is not self.connection:
            return
        if kind == wire.EVENT and fields[0] == wire.SUB_CLOSED:
            code, text, retry = fields[5:8]
            self.on_refused(Failure(code, text, retry))
        else:
            self.on_frame(kind, fields)

    async def stop(self, grace: float | None = None) -> None:
        self.end(None)

    def end(self, error: BaseException | None) -> None:
        """Ends the stream for good. Only the first error is kept."""
        if self.ended:
            return

        if self.connection:
            self.connection.request(wire.UNSUBSCRIBE, self.unsubscribe_fields())
        self.detach()
        self.engine.streams.pop(self.id, None)

        self.error = self.error or error
        self.ended = True
        self.signal.notify()

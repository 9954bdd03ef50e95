"""What subscriptions, members of groups and responders share: they are registered again on each connection."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod

from . import _wire as wire
from ._connection import Answer, Connection
from ._engine import Engine, pause
from ._signal import Signal
from ._wire import Fields
from .errors import ClosedError, Failure


class Stream(ABC):
    """Its methods run in the engine's thread, unless they say otherwise."""

    def __init__(self, engine: Engine, what: str) -> None:
        self.engine, self.what = engine, what
        self.id = next(engine.stream_ids)
        self.signal = Signal()
        self.connection: Connection | None = None  # Where it is registered, or asks to be.
        self.accepted: Connection | None = None
        self.epoch = 0  # Counts the registrations.
        self.opened = self.ended = False
        self.error: BaseException | None = None
        self._failures = 0
        self._last: Failure | None = None

    @abstractmethod
    def registration(self, connection: Connection) -> tuple[int, Fields]: ...

    @abstractmethod
    def on_accepted(self, answer: Fields) -> None: ...

    @abstractmethod
    def on_frame(self, kind: int, fields: Fields) -> None: ...

    def tick(self) -> None:
        return

    def farewell(self) -> Fields:
        return [self.id, False, []]

    def check_process(self) -> None:
        if self.engine.pid != os.getpid():
            raise ClosedError(f"{self.what}: it belongs to the parent process; open another one after the fork")

    async def open(self) -> None:
        """Returns without an error if the stream is stopped first."""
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
        connection = self.engine.connection
        if self.ended or not connection or connection is self.connection:
            return
        kind, fields = self.registration(connection)
        self.connection, self.accepted = connection, None
        self.epoch = epoch = self.epoch + 1
        try:
            connection.request(kind, fields, lambda answer: self._on_answer(epoch, answer))
        except (TypeError, ValueError, OverflowError) as error:  # An argument that msgpack cannot encode.
            self.detach()
            self.end(error)

    def detach(self) -> None:
        self.connection = self.accepted = None

    def _on_answer(self, epoch: int, answer: Answer) -> None:
        if epoch != self.epoch or not self.connection or answer is None:
            return
        if isinstance(answer, Failure):
            self.on_refused(answer)
            return
        self.accepted, self._failures = self.connection, 0
        self.on_accepted(answer)
        self.opened = True
        self.signal.notify()

    def on_refused(self, failure: Failure) -> None:
        self.detach()
        if not failure.retry and not failure.unknown:
            self.end(failure.error(self.what))
            return
        self._last, self._failures = failure, self._failures + 1
        self.engine.loop.call_later(pause(self._failures, 0.25), self.attach)

    def on_push(self, connection: Connection, kind: int, fields: Fields) -> None:
        if connection is not self.connection:
            return
        if kind == wire.EVENT and fields[0] == wire.SUB_CLOSED:
            self.on_refused(Failure(fields[5], fields[6], fields[7]))
        else:
            self.on_frame(kind, fields)

    async def stop(self, grace: float | None = None) -> None:
        self.end(None)

    def end(self, error: BaseException | None) -> None:
        """The first reason counts."""
        if self.ended:
            return
        if self.connection:
            self.connection.request(wire.UNSUBSCRIBE, self.farewell())
        self.detach()
        self.engine.streams.pop(self.id, None)
        self.error = self.error or error
        self.ended = True
        self.signal.notify()

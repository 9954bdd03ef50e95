"""Requests and their replies."""

from __future__ import annotations

from typing import Any

import msgpack

from . import _wire as wire
from ._config import checked
from ._connection import Connection
from ._engine import Engine
from ._log import log
from ._native import monotonic
from ._producer import Producer
from ._wire import Fields
from ._worker import LEAVE_SECONDS, Slot, Worker, WorkerOptions, reason_of
from .errors import Failure, RejectedError, ResponderError
from .records import Duration, Reply, Request, Response, fields_of


async def request(engine: Engine, topic: str, record: bytes, timeout: Duration | None) -> Reply:
    timeout = None if timeout is None else wire.seconds("timeout", timeout)
    what = f"request to {topic}"
    deadline = engine.deadline(timeout)
    if not await engine.connected(deadline):
        raise engine.give_up(what)
    Producer.check_size(what, len(record), engine.record_bytes)

    def fields() -> Fields:
        # Each attempt tells the broker how much time is left, within the protocol's range.
        left_ms = round((deadline - monotonic()) * 1000)
        return [topic, min(max(left_ms, 1), 300_000), record]

    answer, _ = await engine.call(what, wire.REQUEST, fields, deadline, write=True, once=True)
    responder, _, _, failed, text, reply = answer[:6]
    if failed:
        raise ResponderError(f"{what}: {responder} has failed: {text}")
    return Reply(responder, msgpack.unpackb(reply))


class Call(Request):
    def __init__(self, connection: Connection, fields: Fields) -> None:
        _, number, topic, timeout_ms, publisher, _, _, record = fields[:8]
        super().__init__(topic, publisher, msgpack.unpackb(record))
        self.connection = connection
        self.number = number
        self.deadline = monotonic() + timeout_ms / 1000


class Responder(Worker[Call]):
    def __init__(self, engine: Engine, pattern: str, options: WorkerOptions) -> None:
        super().__init__(engine, f"respond to {pattern}", checked(options, WorkerOptions), 16)
        self._pattern = pattern
        self._old: list[Connection] = []  # Replaced connections stay registered until the new one is accepted.
        self._unanswered = 0

    def registration(self, connection: Connection) -> tuple[int, Fields]:
        if self.connection:
            self._old.append(self.connection)
        return wire.RESPOND, [self.id, self._pattern, len(self.slots)]

    def attach(self) -> None:
        if not self.stopping:
            super().attach()

    def on_accepted(self, answer: Fields) -> None:
        while self._old:
            self._old.pop().request(wire.UNSUBSCRIBE, self.unsubscribe_fields())

    def on_push(self, connection: Connection, kind: int, fields: Fields) -> None:
        if kind != wire.CALL:
            super().on_push(connection, kind, fields)
            return

        # Unlike other frames, a CALL is also accepted from a replaced connection, and is answered over it.
        connection.calls += 1
        self._unanswered += 1
        with self.lock:
            self.queue.append(Call(connection, fields))
        self.signal.notify()

    def on_frame(self, kind: int, fields: Fields) -> None:
        return

    def tick(self) -> None:
        """Interrupts the handlers whose callers no longer wait."""
        now = monotonic()
        with self.lock:
            for slot in self.slots:
                if slot.job and not slot.abandoned and now > slot.job.deadline:
                    slot.abandoned = True
                    slot.interrupt()

    def finish(self, slot: Slot[Call], job: Call, result: Any, error: BaseException | None) -> None:
        record = b""
        if error is None:
            try:
                response = result if isinstance(result, Response) else Response(result)
                record = msgpack.packb(fields_of(response.body, response.key, response.headers))
                Producer.check_size("reply", len(record), self.engine.record_bytes)
            except (TypeError, ValueError, RejectedError) as invalid:
                error = invalid

        if error is not None:
            log.warning("%s: the handler has failed", self.what, exc_info=error)

        with self.lock:
            slot.job = None
        self.engine.soon(self._answer, job, record, None if error is None else reason_of(error))

    def _answer(self, call: Call, record: bytes, failure: str | None) -> None:
        def on_answer(answer: object) -> None:
            # If the broker refuses the reply, the request is still open. Tell the caller the reason instead.
            if isinstance(answer, Failure) and answer.code in ("invalid", "too_large") and failure is None:
                self._answer(call, b"", answer.text)
                return

            call.connection.calls -= 1
            self._unanswered -= 1
            if self.stopping:
                self.signal.notify()

        fields = [False, "", record] if failure is None else [True, wire.truncate(failure, 4096), b""]
        call.connection.request(wire.ANSWER, [call.number, *fields], on_answer)

    async def withdraw(self) -> None:
        if connection := self.connection:
            self.detach()
            await connection.ask(wire.UNSUBSCRIBE, self.unsubscribe_fields(), 1)

    async def leave(self) -> None:
        await self.signal.wait(lambda: self.ended or not self._unanswered, LEAVE_SECONDS)

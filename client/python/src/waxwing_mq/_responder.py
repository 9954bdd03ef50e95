"""Requests and their replies."""

from __future__ import annotations

from time import monotonic
from typing import Any

import msgpack

from . import _wire as wire
from ._config import checked
from ._connection import Connection, log
from ._engine import Engine
from ._producer import Producer
from ._wire import Fields
from ._worker import LEAVE_SECONDS, Slot, Worker, WorkerOptions, reason_of
from .errors import Failure, RejectedError, ResponderError
from .records import Duration, Reply, Request, Response, fields_of


async def request(engine: Engine, topic: str, record: bytes, timeout: Duration | None) -> Reply:
    timeout = None if timeout is None else wire.seconds("timeout", timeout)
    what, deadline = f"request to {topic}", engine.deadline(timeout)
    if not await engine.connected(deadline):
        raise engine.give_up(what)
    Producer.check_size(what, len(record), engine.record_bytes)

    def fields() -> Fields:
        return [topic, min(max(round((deadline - monotonic()) * 1000), 1), 300_000), record]

    answer, _ = await engine.call(what, wire.REQUEST, fields, deadline, write=True, once=True)
    responder, _, _, failed, text, reply = answer[:6]
    if failed:
        raise ResponderError(f"{what}: {responder} has failed: {text}")
    return Reply(responder, msgpack.unpackb(reply))


class Call(Request):
    def __init__(self, connection: Connection, fields: Fields) -> None:
        super().__init__(fields[2], fields[4], msgpack.unpackb(fields[7]))
        self.connection, self.number = connection, fields[1]
        self.deadline = monotonic() + fields[3] / 1000


class Responder(Worker[Call]):
    def __init__(self, engine: Engine, pattern: str, options: WorkerOptions) -> None:
        super().__init__(engine, f"respond to {pattern}", checked(options, WorkerOptions), 16)
        self._pattern = pattern
        self._old: list[Connection] = []  # They get requests until the new connection does.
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
            self._old.pop().request(wire.UNSUBSCRIBE, self.farewell())

    def on_push(self, connection: Connection, kind: int, fields: Fields) -> None:
        if kind != wire.CALL:
            super().on_push(connection, kind, fields)
            return
        connection.calls += 1
        self._unanswered += 1
        with self.lock:
            self.queue.append(Call(connection, fields))
        self.signal.notify()

    def on_frame(self, kind: int, fields: Fields) -> None:
        return

    def tick(self) -> None:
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
            if isinstance(answer, Failure) and answer.code in ("invalid", "too_large") and failure is None:
                self._answer(call, b"", answer.text)
                return
            call.connection.calls -= 1
            self._unanswered -= 1
            if self.stopping:
                self.signal.notify()

        fields = [False, "", record] if failure is None else [True, wire.cut(failure, 4096), b""]
        call.connection.request(wire.ANSWER, [call.number, *fields], on_answer)

    async def withdraw(self) -> None:
        if connection := self.connection:
            self.detach()
            await connection.ask(wire.UNSUBSCRIBE, self.farewell(), 1)

    async def leave(self) -> None:
        await self.signal.wait(lambda: self.ended or not self._unanswered, LEAVE_SECONDS)

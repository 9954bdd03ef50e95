"""A member of a consumer group: leases, their extension, and settlements."""

from __future__ import annotations

import asyncio
import os
from functools import partial
from time import monotonic
from typing import Any

from . import _wire as wire
from ._config import checked
from ._connection import Answer, Connection, log
from ._engine import Engine
from ._wire import Fields
from ._worker import LEAVE_SECONDS, Slot, Worker, WorkerOptions, reason_of
from .errors import Failure, Reject, Retry, StuckError
from .records import Delivery, Duration

_ACK, _NACK, _REJECT, _EXTEND, _RELEASE = range(1, 6)
_REJOIN_SECONDS = 5  # For this long the broker keeps the records of a member without a connection.
_STUCK_SECONDS = 5
_FRAMES = 2  # Of SETTLE in flight. Further settlements are merged meanwhile.
_YEAR = 365 * 86_400


class ConsumeOptions(WorkerOptions, total=False):
    time_limit: Duration
    """Seconds after which a handler has failed, and its lease is no longer extended; 900 by default."""
    window: int
    """The most records that the worker holds; 4,096 by default. The broker sends only what will start soon."""


class Member(Worker[Delivery]):
    """It holds the records that are queued, in a slot that is not abandoned, or in a settlement without an answer."""

    def __init__(self, engine: Engine, group: str, options: ConsumeOptions) -> None:
        super().__init__(engine, f"consume {group}", checked(options, ConsumeOptions), 1)
        self._group, self._member = group, os.urandom(16)
        self._window = max(self.options.get("window", 4096), len(self.slots))
        self._time_limit: float = self.options.get("time_limit", 900)
        self._cluster, self._resets = "", 0
        self._ack_wait = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._answer_by: float | None = None  # After this time without an answer, the leases count as lost.
        self._generation = 0  # Counts how often all records were forgotten.
        # Guarded by lock.
        self._outbox: list[Fields] = []
        self._flying: dict[int, list[Fields]] = {}
        self._woken = False
        self._forgotten: set[Delivery] = set()  # Running handlers whose outcome must not be sent.

    def registration(self, connection: Connection) -> tuple[int, Fields]:
        if self._cluster not in ("", connection.session.cluster):
            self._forget()
        self._cluster = connection.session.cluster
        with self.lock:
            self.queue.clear()
            held = self._held_locked()
        member = [self.id, self._group, self._member, self._window]
        return wire.CONSUME, [*member, held, self._resets, wire.LINEARIZABLE, self.epoch + 1, True]

    def _running_locked(self) -> list[tuple[Slot[Delivery], Delivery]]:
        return [(slot, slot.job) for slot in self.slots if slot.job and not slot.abandoned]

    def _held_locked(self, leaving: bool = False) -> list[Fields]:
        """The broker takes back what this list does not name. It may come again, so its release must not follow."""
        self._outbox = [item for item in self._outbox if item[0] != _RELEASE]
        jobs = [] if leaving else [*(job for _, job in self._running_locked()), *self.queue]
        held = {(job._run[3], job.offset): job.attempt for job in jobs}
        for items in self._outbox, *self._flying.values():
            for op, partition, offset, count, attempt, *_ in items:
                if op < _EXTEND:
                    for at in range(offset, offset + count):
                        held[partition, at] = max(attempt, held.get((partition, at), 0))
        return [[*place, attempt] for place, attempt in held.items()][:10_000]

    def farewell(self) -> Fields:
        with self.lock:
            return [self.id, True, self._held_locked(leaving=True)]

    def on_accepted(self, answer: Fields) -> None:
        self._answer_by = None
        self._extend()  # The answer says which leases are lost.

    def detach(self) -> None:
        super().detach()
        with self.lock:
            self.queue.clear()
        self._expect(_REJOIN_SECONDS)

    def _expect(self, seconds: float) -> None:
        self._answer_by = min(self._answer_by or float("inf"), monotonic() + seconds)

    def on_refused(self, failure: Failure) -> None:
        if failure.code == "conflict":  # The group was reset.
            self._forget()
            failure.retry = True
        super().on_refused(failure)

    def _forget(self) -> None:
        with self.lock:
            self._generation += 1
            self._outbox, self._flying = [], {}
            for slot in self.slots:
                if slot.job:
                    self._forgotten.add(slot.job)
                    self._abandon_locked(slot, slot.job, "the group was reset")

    def interrupt_locked(self, slot: Slot[Delivery], job: Delivery) -> None:
        job.lease_lost = True
        slot.interrupt()

    def _abandon_locked(self, slot: Slot[Delivery], job: Delivery, why: str) -> None:
        self.engine.loop.call_soon(log.warning, "%s: the lease of %r is lost: %s", self.what, job, why)
        slot.abandoned = True
        self.interrupt_locked(slot, job)

    def on_frame(self, kind: int, fields: Fields) -> None:
        if kind == wire.LEASED:
            self._on_leased(*fields[1:4])
        elif kind == wire.EVENT and fields[0] == wire.RECALL:
            self._on_recall()
        elif kind == wire.EVENT and fields[0] == wire.EXTENDED:
            self._answer_by = None  # The broker keeps the leases while it does not get to our own extensions.

    def _demand_locked(self) -> int:
        return 0 if self.stopping else sum(not (slot.job and slot.abandoned) for slot in self.slots)

    def _on_recall(self) -> None:
        with self.lock:
            free = sum(slot.job is None for slot in self.slots)  # These are about to start a record.
            while len(self.queue) > free:
                self.queue.pop()
            fields = [self.id, self._demand_locked(), True, self._held_locked()]
        if self.connection:
            self.connection.send(wire.DEMAND, fields)

    def _raise_demand(self) -> None:
        with self.lock:
            demand = self._demand_locked()
        if self.accepted and demand:
            self.accepted.send(wire.DEMAND, [self.id, demand, False, []])

    def _on_leased(self, resets: int, ack_wait_ms: int, runs: list[Fields]) -> None:
        if self.stopping:
            return
        jobs: list[Delivery] = []
        again: set[tuple[int, int]] = set()
        for run in runs:
            records, run[12] = wire.records_of(run[12], run[5]), None
            jobs += [Delivery(run, offset, record) for offset, record in enumerate(records, run[4])]
            if run[6] > 1:
                again.update((run[3], offset) for offset in range(run[4], run[4] + run[5]))
        with self.lock:
            if again:  # Only the newest delivery of a record counts.
                for job in [job for job in self.queue if (job._run[3], job.offset) in again]:
                    self.queue.remove(job)
                for slot, job in self._running_locked():
                    if (job._run[3], job.offset) in again:
                        self._abandon_locked(slot, job, "it was delivered again")
            self.queue.extend(jobs)
        self.signal.notify()
        self._resets = resets
        if not self._timer or ack_wait_ms / 1000 != self._ack_wait:
            self._ack_wait = ack_wait_ms / 1000
            self._set_timer()

    def _set_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer = self.engine.loop.call_later(max(self._ack_wait / 3, 0.005), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if not self.ended and not self._is_idle():
            self._set_timer()
            self._extend()

    def _extend(self) -> None:
        if not self.accepted:
            return
        with self.lock:
            for _, job in self._running_locked():
                self._settle_locked(_EXTEND, job)
                self._expect(max(self._ack_wait * 2 / 3, _REJOIN_SECONDS))
        self._send()

    def tick(self) -> None:
        now, limit = monotonic(), self._time_limit
        with self.lock:
            for slot, job in self._running_locked():
                if now - slot.since > limit:
                    reason = f"the handler has run for longer than its time limit of {limit:g} s"
                    self._abandon_locked(slot, job, reason)
                    self._settle_locked(_NACK, job, reason)
                elif self._answer_by and now > self._answer_by and not job.lease_lost:
                    self.interrupt_locked(slot, job)  # It stays held, since the broker may still keep it for us.
            stuck = all(slot.job and now - slot.since > limit + _STUCK_SECONDS for slot in self.slots)
        self._send()
        if stuck:
            self.end(StuckError(f"{self.what}: no handler has returned in {limit:g} s; repair it, or raise time_limit"))

    def finish(self, slot: Slot[Delivery], job: Delivery, result: Any, error: BaseException | None) -> None:
        op, reason, delay = _ACK, "", None
        if isinstance(error, Reject):
            op, reason = _REJECT, reason_of(error)
        elif error is not None and job.lease_lost:  # The interruption may be the cause.
            op = _RELEASE
        elif isinstance(error, Retry):
            op, reason, delay = _NACK, reason_of(error), error.delay
        elif error is not None:
            op, reason = _NACK, reason_of(error)
            log.warning("%s: attempt %d of %r has failed", self.what, job.attempt, job, exc_info=error)
        with self.lock:
            slot.job = None
            if not slot.abandoned or (op == _ACK and job not in self._forgotten):
                self._settle_locked(op, job, reason, delay)
            if slot.abandoned:
                self._forgotten.discard(job)
                self.engine.soon(self._raise_demand)
            if not self._woken and len(self._flying) < _FRAMES:
                self._woken = True
                self.engine.soon(self._send)
        if self.stopping:
            self.signal.notify()

    def _settle_locked(self, op: int, job: Delivery, reason: str = "", delay: float | None = None) -> None:
        partition, attempt = job._run[3], job._run[6]
        if op == _ACK and self._outbox:
            last = self._outbox[-1]
            if last[2] + last[3] == job.offset and last[0] == op and last[1] == partition and last[4] == attempt:
                last[3] += 1
                return
        delay_ms = wire.milliseconds("delay", min(delay, _YEAR)) if delay and delay > 0 else 0
        self._outbox.append([op, partition, job.offset, 1, attempt, delay is not None, delay_ms, wire.cut(reason, 512)])

    def _send(self) -> None:
        while True:
            with self.lock:
                self._woken = False
                if not self.accepted or not self._outbox or len(self._flying) >= _FRAMES:
                    return
                count = records = 0
                for item in self._outbox[:1000]:
                    if (records := records + item[3]) > 10_000 and count:
                        break
                    count += 1
                items, self._outbox = self._outbox[:count], self._outbox[count:]
                self._flying[id(items)] = items
            on_answer = partial(self._on_settled, items, self.epoch, self._generation)
            self.accepted.request(wire.SETTLE, [self.id, items], on_answer)

    def _on_settled(self, items: list[Fields], epoch: int, generation: int, answer: Answer) -> None:
        if generation != self._generation:
            return
        current = epoch == self.epoch and self.accepted is not None
        with self.lock:
            del self._flying[id(items)]
            if isinstance(answer, list):
                self._on_stale_locked(items, answer[1])
            elif answer is None or answer.retry or answer.unknown or not current:
                self._outbox[:0] = [item for item in items if item[0] < _EXTEND]
        if current and isinstance(answer, Failure) and (answer.retry or answer.unknown):
            self.on_refused(answer)
        elif current and answer is not None:
            self._answer_by = None
            if isinstance(answer, Failure):
                log.warning("%s: records will be delivered again: %s", self.what, answer.text)
        self._send()
        if self.stopping:
            self.signal.notify()

    def _on_stale_locked(self, items: list[Fields], stale: list[int]) -> None:
        if not stale:
            return
        records = [(item[0], item[1], item[2] + i, item[4]) for item in items for i in range(item[3])]
        refused = {records[number] for number in stale}
        for slot, job in self._running_locked():
            if (_EXTEND, job._run[3], job.offset, job.attempt) in refused:
                self._abandon_locked(slot, job, "the broker has ended it")
        if late := sum(record[0] == _ACK for record in refused):
            self.engine.loop.call_soon(log.warning, "%s: %d records were acknowledged too late", self.what, late)

    async def withdraw(self) -> None:
        with self.lock:
            self.queue.clear()

    async def leave(self) -> None:
        if not await self.signal.wait(lambda: self.ended or not (self._outbox or self._flying), LEAVE_SECONDS):
            log.warning("%s: the broker has not answered, so handled records may be delivered again", self.what)
        if connection := self.connection:
            farewell = self.farewell()
            self.detach()
            self.engine.streams.pop(self.id, None)
            await connection.ask(wire.UNSUBSCRIBE, farewell, 1)

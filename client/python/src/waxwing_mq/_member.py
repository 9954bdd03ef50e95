"""A member of a consumer group: leases, their extension, and settlements."""

from __future__ import annotations

import asyncio
import math
import os
from functools import partial
from typing import Any

from . import _wire as wire
from ._config import checked
from ._connection import Answer, Connection
from ._engine import Engine
from ._log import log
from ._native import monotonic
from ._wire import Fields
from ._worker import LEAVE_SECONDS, Slot, Worker, WorkerOptions, outcome_of, reason_of
from .errors import Failure, Postpone, Reject, Retry, StuckError
from .records import Delivery, Duration

_ACK, _NACK, _REJECT, _EXTEND, _RELEASE, _POSTPONE = range(1, 7)  # The operations of SETTLE.
_OUTCOMES = _ACK, _NACK, _REJECT, _POSTPONE
_UNSTARTED = "unstarted"  # The reason for releasing a record that the program never got. Only such a one can expire.
_REJOIN_SECONDS = 5  # For this long the broker keeps the records of a member without a connection.
_STUCK_SECONDS = 5  # How long a handler may take to return after its time limit.
_SETTLE_FRAMES_MAX = 2  # The most SETTLE frames in flight. Further settlements are merged meanwhile.
_SETTLE_ITEMS_MAX = 1000  # The protocol's limit for one SETTLE.
_RECORDS_MAX = 10_000  # The protocol's limit for one SETTLE, and for a list of held records.


class ConsumeOptions(WorkerOptions, total=False):
    time_limit: Duration
    """Seconds after which a handler has failed, and its lease is no longer extended. No limit by default."""
    window: int
    """The most records that the worker holds; 4,096 by default. The broker sends only records that will start soon."""


class Member(Worker[Delivery]):
    """A member of a consumer group.

    It holds a record while the record is queued, runs in a slot that is not abandoned, or has a settlement that the
    broker has not answered.
    """

    delivery = Delivery  # The type that the program gets.

    def __init__(self, engine: Engine, group: str, options: ConsumeOptions) -> None:
        super().__init__(engine, f"consume {group}", checked(options, ConsumeOptions), 1)
        self._group = group
        self._member = os.urandom(16)
        self._window = max(self.options.get("window", 4096), len(self.slots))
        self._time_limit: float = self.options.get("time_limit", math.inf)

        self._cluster = ""
        self._resets = 0
        self._ack_wait = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._answer_by: float | None = None  # After this time without an answer, the leases count as lost.
        self._generation = 0  # Counts the calls of _forget, so that answers to older settlements are ignored.

        # Guarded by lock.
        self._outbox: list[Fields] = []  # Unsent settlements, with the fields of Settlement in PROTOCOL.md.
        self._in_flight: dict[int, list[Fields]] = {}  # The settlements of each unanswered SETTLE, by id() of the list.
        self._send_scheduled = False
        self._forgotten: set[Delivery] = set()  # Running handlers whose outcome must not be sent.

    def registration(self, connection: Connection) -> tuple[int, Fields]:
        # Another cluster may have other records at the same offsets.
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
        """Lists the records that the member holds. The broker takes all others back."""
        jobs = [] if leaving else [*(job for _, job in self._running_locked()), *self.queue]
        held = {(job._run[wire.RUN_PARTITION_ID], job.offset): job._run[wire.RUN_ATTEMPT] for job in jobs}

        for items in self._outbox, *self._in_flight.values():
            for op, partition, offset, count, attempt, *_ in items:
                if op in _OUTCOMES:
                    for at in range(offset, offset + count):
                        held[partition, at] = max(attempt, held.get((partition, at), 0))

        # An unsent release needs its lease, to tell the broker that the record has started.
        for op, partition, offset, _, attempt, *_ in self._outbox:
            if op == _RELEASE:
                held.setdefault((partition, offset), attempt)

        return [[*place, attempt] for place, attempt in held.items()][:_RECORDS_MAX]

    def unsubscribe_fields(self) -> Fields:
        with self.lock:
            self._drop_releases_locked()
            return [self.id, True, self._held_locked(leaving=True)]

    def _drop_releases_locked(self) -> None:
        """A record that is still held when the member leaves uses up an attempt, which a released one must not."""
        self._outbox = [item for item in self._outbox if item[0] != _RELEASE]

    def on_accepted(self, answer: Fields) -> None:
        self._answer_by = None
        self._extend()  # The answer says which leases are lost.

    def detach(self) -> None:
        super().detach()
        with self.lock:
            self.queue.clear()
        self._expect_answer_within(_REJOIN_SECONDS)

    def _expect_answer_within(self, seconds: float) -> None:
        """Makes `tick` interrupt the handlers unless the broker answers in time. An earlier deadline stays."""
        self._answer_by = min(self._answer_by or float("inf"), monotonic() + seconds)

    def on_refused(self, failure: Failure) -> None:
        if failure.code == "conflict":  # The group was reset.
            self._forget()
            failure.retry = True
        super().on_refused(failure)

    def _forget(self) -> None:
        """Drops all deliveries and settlements. They mean nothing after a reset of the group, or in another cluster."""
        with self.lock:
            self._generation += 1
            self._outbox = []
            self._in_flight = {}
            for slot in self.slots:
                if slot.job:
                    self._forgotten.add(slot.job)
                    self._abandon_locked(slot, slot.job, "the group was reset")

    def interrupt_locked(self, slot: Slot[Delivery], job: Delivery) -> None:
        job._lease_lost = True
        slot.interrupt()

    def _abandon_locked(self, slot: Slot[Delivery], job: Delivery, why: str) -> None:
        log.warning("%s: the lease of %r is lost: %s", self.what, job, why)
        slot.abandoned = True
        self.interrupt_locked(slot, job)

    def on_frame(self, kind: int, fields: Fields) -> None:
        if kind == wire.LEASED:
            self._on_leased(*fields[1:4])
        elif kind == wire.EVENT and fields[0] == wire.RECALL:
            self._on_recall()
        elif kind == wire.EVENT and fields[0] == wire.EXTENDED:
            # The broker is holding up this connection's requests, and extends the leases itself meanwhile.
            self._answer_by = None

    def _demand_locked(self) -> int:
        """Returns how many records the member can work on at once. Abandoned handlers still block their slots."""
        return 0 if self.stopping else sum(not (slot.job and slot.abandoned) for slot in self.slots)

    def _on_recall(self) -> None:
        """Gives back the queued records that cannot start now, so that other members can get them."""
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
        """Queues the records of a LEASED frame, and makes sure that the timer for their extension runs."""
        if self.stopping:
            return

        jobs: list[Delivery] = []
        redelivered: set[tuple[int, int]] = set()
        for run in runs:
            first = run[wire.RUN_OFFSET]
            count = run[wire.RUN_COUNT]
            records = wire.records_of(run[wire.RUN_RECORDS], count)
            run[wire.RUN_RECORDS] = None  # The deliveries refer to the run, and need not keep the encoded records.
            jobs += [self.delivery(run, offset, record) for offset, record in enumerate(records, first)]
            if run[wire.RUN_ATTEMPT] > 1:
                redelivered.update((run[wire.RUN_PARTITION_ID], offset) for offset in range(first, first + count))

        with self.lock:
            if redelivered:  # Only the newest delivery of a record counts.
                for job in [job for job in self.queue if (job._run[wire.RUN_PARTITION_ID], job.offset) in redelivered]:
                    self.queue.remove(job)
                for slot, job in self._running_locked():
                    if (job._run[wire.RUN_PARTITION_ID], job.offset) in redelivered:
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

        # Extending after a third of the ack wait leaves two thirds for the answer.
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
                self._expect_answer_within(max(self._ack_wait * 2 / 3, _REJOIN_SECONDS))
        self._send()

    def tick(self) -> None:
        """Interrupts handlers that exceed the time limit or may have lost their lease. Fails if all are stuck."""
        now = monotonic()
        limit = self._time_limit
        with self.lock:
            for slot, job in self._running_locked():
                if now - slot.since > limit:
                    self._time_out_locked(slot, job)
                elif self._answer_by and now > self._answer_by and not job._lease_lost:
                    # The record stays held, because the broker may still keep it for this member.
                    self.interrupt_locked(slot, job)
            stuck = all(slot.job and now - slot.since > limit + _STUCK_SECONDS for slot in self.slots)

        self._send()
        if stuck:
            self.end(StuckError(f"{self.what}: no handler has returned in {limit:g} s; repair it, or raise time_limit"))

    def _time_out_locked(self, slot: Slot[Delivery], job: Delivery) -> None:
        reason = f"the handler has run for longer than its time limit of {self._time_limit:g} s"
        self._log_failure(job, TimeoutError(reason).with_traceback(slot.stack()))
        self._abandon_locked(slot, job, reason)
        self._settle_locked(_NACK, job, reason)

    def _log_failure(self, job: Delivery, error: BaseException) -> None:
        """The cause is also in the text, because some formats leave the exception out."""
        log.warning(
            "%s: attempt %d of %r has failed: %s", self.what, job.attempt, job, reason_of(error), exc_info=error
        )

    def finish(self, slot: Slot[Delivery], job: Delivery, result: Any, error: BaseException | None) -> None:
        """Turns the outcome of a handler into a settlement, and frees its slot. It runs in the handler's thread."""
        error = None if error is None else outcome_of(error)
        op = _ACK
        reason = ""
        delay = None
        if isinstance(error, Postpone):
            op = _POSTPONE
            delay = error.delay
        elif job._is_interrupted or (error is not None and job._lease_lost):
            # The interruption may be why the handler has returned or failed, so the attempt does not count.
            op = _RELEASE
            log.warning("%s: attempt %d of %r was interrupted", self.what, job.attempt, job, exc_info=error)
        elif error is not None:
            op = _REJECT if isinstance(error, Reject) else _NACK
            reason = reason_of(error)
            delay = error.delay if isinstance(error, Retry) else None
            self._log_failure(job, error)

        with self.lock:
            slot.job = None

            if not slot.abandoned or (op == _ACK and job not in self._forgotten):
                # An abandoned record is still acknowledged after a success, because the broker may accept a late ack.
                self._settle_locked(op, job, reason, delay)
            if slot.abandoned:
                self._forgotten.discard(job)
                self.engine.soon(self._raise_demand)

            # If the limit of frames is reached, the next answer sends the settlement.
            if not self._send_scheduled and len(self._in_flight) < _SETTLE_FRAMES_MAX:
                self._send_scheduled = True
                self.engine.soon(self._send)

        if self.stopping:
            self.signal.notify()

    def _settle_locked(self, op: int, job: Delivery, reason: str = "", delay: float | None = None) -> None:
        """Queues a settlement. Acknowledgements of consecutive records are merged into one."""
        partition = job._run[wire.RUN_PARTITION_ID]
        attempt = job._run[wire.RUN_ATTEMPT]
        if op == _ACK and self._outbox:
            last = self._outbox[-1]
            last_op, last_partition, first, count, last_attempt, _, _, _ = last
            if (
                first + count == job.offset
                and last_op == op
                and last_partition == partition
                and last_attempt == attempt
            ):
                last[3] = count + 1
                return

        delay_ms = wire.milliseconds("delay", min(delay, wire.DELAY_SECONDS_MAX)) if delay and delay > 0 else 0
        self._outbox.append(
            [op, partition, job.offset, 1, attempt, delay is not None, delay_ms, wire.shorten_reason(reason)]
        )

    def _send(self) -> None:
        """Sends the queued settlements, in as many frames as may be in flight."""
        while True:
            with self.lock:
                self._send_scheduled = False
                if not self.accepted or not self._outbox or len(self._in_flight) >= _SETTLE_FRAMES_MAX:
                    return

                # Take as many settlements as fit into one frame, but at least one.
                count = records = 0
                for item in self._outbox[:_SETTLE_ITEMS_MAX]:
                    records += item[3]  # The settlement's count of records.
                    if records > _RECORDS_MAX and count:
                        break
                    count += 1

                items = self._outbox[:count]
                self._outbox = self._outbox[count:]
                self._in_flight[id(items)] = items

            on_answer = partial(self._on_settled, items, self.epoch, self._generation)
            self.accepted.request(wire.SETTLE, [self.id, items], on_answer)

    def _on_settled(self, items: list[Fields], epoch: int, generation: int, answer: Answer) -> None:
        """Handles the answer to a SETTLE. `epoch` and `generation` are the values from when it was sent."""
        if generation != self._generation:
            return

        current = epoch == self.epoch and self.accepted is not None
        final = answer
        with self.lock:
            del self._in_flight[id(items)]
            if isinstance(answer, list):
                self._on_stale_locked(items, answer[1])
            elif answer is None or answer.retry or answer.unknown or not current:
                # Settling twice is harmless. Extensions and releases are not repeated: the next registration says which
                # records are held.
                self._outbox[:0] = [item for item in items if item[0] in _OUTCOMES]
                final = None

        if final:
            self.on_final_answer(items, final)

        if current and isinstance(answer, Failure) and (answer.retry or answer.unknown):
            self.on_refused(answer)
        elif current and answer is not None:
            self._answer_by = None
            if isinstance(answer, Failure):
                log.warning("%s: records will be delivered again: %s", self.what, answer.text)

        self._send()
        if self.stopping:
            self.signal.notify()

    def on_final_answer(self, items: list[Fields], answer: Fields | Failure) -> None:
        """Tells a subclass the answer to settlements that are not sent again."""

    def _on_stale_locked(self, items: list[Fields], stale: list[int]) -> None:
        """Handles the records whose settlement the broker has refused. `stale` numbers them through all items."""
        if not stale:
            return

        records = [
            (op, partition, offset + i, attempt)
            for op, partition, offset, count, attempt, *_ in items
            for i in range(count)
        ]
        refused = {records[number] for number in stale}
        for slot, job in self._running_locked():
            if (_EXTEND, job._run[wire.RUN_PARTITION_ID], job.offset, job._run[wire.RUN_ATTEMPT]) in refused:
                self._abandon_locked(slot, job, "the broker has ended it")

        if late := sum(record[0] == _ACK for record in refused):
            advice = "they may be handled twice; check for a lost connection, a stalled process or a group reset"
            log.warning("%s: %d records were acknowledged too late: %s", self.what, late, advice)

    async def withdraw(self) -> None:
        with self.lock:
            self.queue.clear()

    def _release_interrupted(self) -> None:
        """Reports the jobs that are still running after their interruption, so that they do not expire."""
        with self.lock:
            for slot, job in self._running_locked():
                if job._lease_lost:
                    slot.abandoned = True
                    self._settle_locked(_RELEASE, job)
        self._send()

    async def leave(self) -> None:
        self._release_interrupted()
        if not await self.signal.wait(lambda: self.ended or not (self._outbox or self._in_flight), LEAVE_SECONDS):
            log.warning("%s: the broker has not responded, so handled records may be delivered again", self.what)

        if connection := self.connection:
            unsubscribe_fields = self.unsubscribe_fields()
            self.detach()
            self.engine.streams.pop(self.id, None)
            await connection.ask(wire.UNSUBSCRIBE, unsubscribe_fields, 1)

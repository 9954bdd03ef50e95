"""Consuming shared queues: one member of a group for each, under the prefetch limit of their channel."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Literal, NamedTuple

from .. import _wire as wire
from .._consumer import Job
from .._engine import Engine
from .._member import _ACK, _NACK, _POSTPONE, _REJECT, _RELEASE, _UNSTARTED, ConsumeOptions, Member
from .._wire import Fields
from .._worker import LEAVE_SECONDS, Slot
from ..errors import Failure
from ..records import Delivery, Message
from ._envelope import Envelope
from ._priorities import priority_of

Outcome = Literal["ack", "requeue", "retry", "reject", "release", "redeliver", "postpone"]
"""A "retry" is a "requeue" with back-off. The last three bring the message back, too, but use up no attempt.

"release" is for a message that the program has not seen. After "redeliver" it comes at once with the flag
`redelivered`, and after "postpone" with that flag and back-off.
"""

_OPERATIONS = {"ack": _ACK, "reject": _REJECT, "release": _RELEASE}
_REASONS = {
    "requeue": "the consumer has requeued it",
    "retry": "the task's time limit has ended while a send was waiting; see the worker's log",
    "reject": "the consumer has rejected it; see its log",
    "release": _UNSTARTED,
    "redeliver": "the consumer has given it back",
    "postpone": "the task could not send another one; see the worker's log",
}
_BACKOFF_SECONDS = 1, 5, 30, 60  # As a group's default after a nack.
_RETRY_ATTEMPTS_MAX = 10  # A task may hold up its own sends in every attempt, for example by using up a quota.
_PREFETCH_MAX = 10_000  # The protocol's limit for the records of one member.
_TURN_SECONDS = 0.25  # How long a free place waits for the queue whose turn it is.


class Prefetched(Slot[Delivery]):
    """The slot of a record that counts against the prefetch limit."""

    saw_outage = False  # The member was without its group at some time since the delivery.


class Received(NamedTuple):
    """A record from a shared or a private queue."""

    record: Message
    envelope: Envelope | None
    redelivered: bool
    settle: Callable[[Outcome], None]  # Any thread may call it, once. It does not wait.
    may_be_lost: Callable[[], bool] = lambda: False  # Whether the broker may give the record to another consumer.
    slot: Prefetched | None = None


def received_of(job: Job) -> Received:
    """Wraps a job that was fetched by hand."""

    def settle(outcome: Outcome) -> None:
        match outcome:
            case "ack":
                job.ack()
            case "requeue" | "retry" | "postpone":
                job.retry(_REASONS[outcome], delay=0)
            case "reject":
                job.reject(_REASONS[outcome])
            case "redeliver" if not job._consumer._fetcher.ended:
                job.postpone(0)
            case "release" | "redeliver":
                job.release()

    return Received(job, Envelope.of(job), _is_redelivered(job), settle)


def _is_redelivered(job: Delivery) -> bool:
    return job.attempt > 1 or job.postponed > 0


class Prefetch:
    """Divides a channel's limit of unacknowledged messages among its queues. It runs in the engine's thread.

    All queues ask for every free place, since any of them may have the next record. The broker recalls the surplus.
    """

    def __init__(self, wake: Callable[[], None]) -> None:
        self.wake = wake
        self.members: list[SharedQueue] = []  # The one that was served last is at the end.
        self._limit = _PREFETCH_MAX

    def set_limit(self, count: int) -> None:
        self._limit = min(count, _PREFETCH_MAX) or _PREFETCH_MAX
        self.fill()

    def free(self) -> int:
        return max(self._limit - sum(len(member.taken) for member in self.members), 0)

    def fill(self) -> None:
        """Gives the free places to the queues in turns, and asks the broker for records to fill the rest."""
        free = self.free()
        turns = deque(member for member in self.members if not member.cancelled)
        started = False
        while free and turns:
            member = turns.popleft()
            if member.queue:
                member.start_next()
                started = True
                free -= 1
                turns.append(member)
                self.members = [*(other for other in self.members if other is not member), member]
            elif member.passed_over:  # Otherwise a queue whose records always arrive first would starve this one.
                member.begin_turn()
                free -= 1

        for member in self.members:
            member.ask_for_more()
        if started:
            self.wake()


class SharedQueue(Member):
    """A member without handlers. Each record that counts as prefetched has a slot, so its lease is extended.

    Only `take`, `_may_be_lost`, `await_outcomes`, `cancel` and `close` are for other threads than the engine's.
    """

    def __init__(self, engine: Engine, group: str, prefetch: Prefetch) -> None:
        super().__init__(engine, group, ConsumeOptions(window=_PREFETCH_MAX))
        self.taken: set[Prefetched] = set()
        self.cancelled = False
        self.passed_over = False  # It had to give records back, so more are probably waiting in the broker.
        self._prefetch = prefetch
        self._started: deque[tuple[Prefetched, Delivery]] = deque()  # The records that wait for `take`.
        self._turn: asyncio.TimerHandle | None = None
        self._in_doubt: set[Delivery] = set()  # These were delivered before the last rejoin.
        self._demand = 0  # What the broker was told last.

    async def open(self) -> None:
        self._prefetch.members.append(self)
        await super().open()

    def take(self) -> Received | None:
        """Returns the next prefetched record. Raises if the broker has ended the membership."""
        if self.error:
            raise self.error

        try:
            slot, job = self._started.popleft()
        except IndexError:
            return None

        settle = partial(self.engine.soon, self._settle, slot)
        return Received(job, Envelope.of(job), _is_redelivered(job), settle, partial(self._may_be_lost, slot), slot)

    def _may_be_lost(self, slot: Prefetched) -> bool:
        job = slot.job
        return not self.accepted or not job or job in self._in_doubt or job._lease_lost

    def detach(self) -> None:
        # Only a new delivery ends the doubt.
        self._in_doubt = {slot.job for slot in self.taken if slot.job}
        for slot in self.taken:
            slot.saw_outage = True

        super().detach()
        self.signal.notify()

    def on_accepted(self, answer: Fields) -> None:
        super().on_accepted(answer)
        self._prefetch.wake()  # The reader must notice if this is another cluster.

    def await_outcomes(self) -> None:
        """Waits until the outcomes so far are stored, or the connection is lost. No task starts without that anyway."""
        stored = self.signal.wait(lambda: not self.accepted or not self._has_outcomes(), self.engine.config.timeout)
        self.engine.submit(stored).result()

    def _has_outcomes(self) -> bool:
        return bool(self._outbox or self._in_flight)

    def on_final_answer(self, items: list[Fields], answer: Fields | Failure) -> None:
        self.signal.notify()

    def cancel(self) -> None:
        """Takes no more records. Those that the program has keep their leases, as during a warm shutdown."""
        self.engine.soon(self._cancel)

    def close(self) -> None:
        """Leaves the group, and waits for that."""
        self.request_stop()
        self.signal.block(lambda: self.ended, self.engine.config.timeout + 2 * LEAVE_SECONDS)

    def _cancel(self) -> None:
        self.cancelled = True
        while self._started:
            slot, _ = self._started.popleft()
            self._settle(slot, "release")
        self._stop_if_done()

    def _stop_if_done(self) -> None:
        if self.cancelled and not self.taken and not self.stopping:
            self.request_stop()

    def start_next(self) -> None:
        slot = Prefetched()
        job = self._take(slot)
        assert job
        self.slots.append(slot)
        self.taken.add(slot)
        self._started.append((slot, job))
        self._end_turn()

    def begin_turn(self) -> None:
        self._turn = self._turn or self.engine.loop.call_later(_TURN_SECONDS, self._on_turn_unused)

    def _on_turn_unused(self) -> None:
        self._end_turn()
        self._prefetch.fill()

    def _end_turn(self) -> None:
        if self._turn:
            self._turn.cancel()
        self._turn = None
        self.passed_over = False

    def _settle(self, slot: Prefetched, outcome: Outcome) -> None:
        job = slot.job
        if not job:
            return

        with self.lock:
            # The broker may still accept the ack of a record whose lease is lost.
            if not slot.abandoned or (outcome == "ack" and job not in self._forgotten):
                operation, delay = self._operation_for(outcome, job)
                self._settle_locked(operation, job, _REASONS.get(outcome, ""), delay)
            self._forgotten.discard(job)
            self._drop_locked(slot)

        # Outcomes that have reached the engine together share one frame.
        if not self._send_scheduled:
            self._send_scheduled = True
            self.engine.loop.call_soon(self._send)
        self._prefetch.fill()
        self._stop_if_done()

    def _operation_for(self, outcome: Outcome, job: Delivery) -> tuple[int, float | None]:
        """Returns the operation of SETTLE and its delay."""
        match outcome:
            case "requeue":
                return _NACK, 0
            case "retry":
                operation = _NACK if job.attempt < _RETRY_ATTEMPTS_MAX else _REJECT
                return operation, None
            case "redeliver":  # A release would leave no trace for the next consumer.
                return _POSTPONE, 0
            case "postpone":
                return _POSTPONE, _BACKOFF_SECONDS[min(job.postponed, len(_BACKOFF_SECONDS) - 1)]
        return _OPERATIONS[outcome], None

    def _drop_locked(self, slot: Prefetched) -> None:
        if slot.job:
            self._in_doubt.discard(slot.job)
        slot.job = None
        self.slots.remove(slot)
        self.taken.remove(slot)

    def _demand_locked(self) -> int:
        return 0 if self.cancelled else len(self.taken) + self._prefetch.free()

    def ask_for_more(self) -> None:
        demand = self._demand_locked()
        if demand > self._demand:
            self._demand = demand
            self._raise_demand()

    def on_frame(self, kind: int, fields: Fields) -> None:
        buffered = len(self.queue)
        super().on_frame(kind, fields)
        if kind == wire.LEASED:
            self._put_urgent_first(buffered)
            self._resume_lost()
            self._repeat_crossed_acks()
            self._prefetch.fill()

    def _put_urgent_first(self, buffered: int) -> None:
        """Lets new records overtake the `buffered` ones, which a fast worker has got beyond its prefetch limit."""
        with self.lock:
            if any(priority_of(job.topic) for job in islice(self.queue, buffered, None)):
                jobs = sorted(self.queue, key=lambda job: -priority_of(job.topic))
                self.queue.clear()
                self.queue.extend(jobs)

    def _resume_lost(self) -> None:
        """Gives a new lease to the task that has lost it and is still running, instead of starting it a second time."""
        with self.lock:
            lost = {
                slot.job.cursor: slot
                for slot in self.taken
                if slot.abandoned and slot.job and slot.job not in self._forgotten
            }
            for job in list(self.queue) if lost else ():
                slot = lost.get(job.cursor)
                if slot:
                    self.queue.remove(job)
                    slot.job = job
                    slot.abandoned = False

    def _repeat_crossed_acks(self) -> None:
        """Acknowledges the records that have come again while their ack was on its way. That ack is stale now."""
        with self.lock:
            crossed = [job for job in self.queue if _is_redelivered(job) and self._is_being_acked_locked(job)]
            for job in crossed:
                self.queue.remove(job)
                self._settle_locked(_ACK, job)

        if crossed:
            self._send()

    def _is_being_acked_locked(self, job: Delivery) -> bool:
        return any(
            op == _ACK and partition == job._run[wire.RUN_PARTITION_ID] and first <= job.offset < first + count
            for items in (self._outbox, *self._in_flight.values())
            for op, partition, first, count, *_ in items
        )

    def _on_recall(self) -> None:
        with self.lock:
            self.passed_over |= bool(self.queue)
            self.queue.clear()
            self._demand = self._demand_locked()
        super()._on_recall()

    async def withdraw(self) -> None:
        """Gives up the unsettled records. They return when the member leaves, and their delivery does not count."""
        self.cancelled = True
        with self.lock:
            self.queue.clear()
            for slot in self.taken.copy():
                self._drop_locked(slot)

        # A task whose ack is lost runs again, so it is worth waiting for the end of an election.
        await self.signal.wait(lambda: self.ended or not self._has_outcomes(), self.engine.config.timeout)

    def end(self, error: BaseException | None) -> None:
        super().end(error)
        if self in self._prefetch.members:
            self._prefetch.members.remove(self)
        self._prefetch.fill()
        self._prefetch.wake()

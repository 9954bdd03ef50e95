"""Fetching the records of a group in batches, and settling them by hand."""

from __future__ import annotations

import asyncio
import copy
import os
import threading
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import Any, Self, TypedDict, cast
from weakref import WeakKeyDictionary

from . import _wire as wire
from ._config import checked
from ._engine import Engine
from ._member import _ACK, _NACK, _POSTPONE, _REJECT, _RELEASE, _UNSTARTED, ConsumeOptions, Member
from ._native import current_greenlet, monotonic
from ._pending import Pending
from ._signal import Signal
from ._wire import Fields
from ._worker import Slot
from .errors import ClosedError, Failure, LeaseLostError, Postpone, Retry, WaxwingError, unknown
from .records import Delivery, Duration

# The broker sends records only to a call that waits. With a shorter wait, a program that polls would never get any.
_WAIT_SECONDS_MIN = 0.1
_FAILURES_MAX = 10_000  # The most failed settlements that are kept for the next flush.
_VERBS = {_ACK: "ack", _NACK: "retry", _REJECT: "reject", _RELEASE: "release", _POSTPONE: "postpone"}


class ConsumerOptions(TypedDict, total=False):
    time_limit: Duration
    """Seconds after which a job that was fetched and not settled has failed. No limit by default."""
    window: int
    """The most unsettled records that the consumer holds; 4,096 by default, and at most 10,000."""


def _current_caller() -> object:
    """Returns the task, greenlet or thread that is running."""
    try:
        task = asyncio.current_task()
    except RuntimeError:  # No event loop runs in this thread.
        task = None

    callers = task, current_greenlet()
    for caller in callers:
        if caller is not None:
            return caller
    return threading.current_thread()


class Settlement:
    """The broker's confirmation of a job's outcome. Await it, call `result`, or leave it to the consumer's `flush`."""

    __slots__ = ("_answered", "_caller", "_error", "_fetcher", "_job", "_op")

    def __init__(self, fetcher: Fetcher, op: int, job: Job) -> None:
        self._fetcher = fetcher
        self._op = op
        self._caller = _current_caller()
        self._job = repr(job)  # A reference would be a cycle, which delays closing a consumer that nobody uses.
        self._answered = False
        self._error: WaxwingError | None = None

    def done(self) -> bool:
        """Whether `result` would return or raise at once."""
        return self._answered or self._fetcher.ended

    def result(self) -> None:
        """Returns when the outcome is on the disks of a majority.

        LeaseLostError says that it did not count. After the client's `timeout` this raises UnknownOutcomeError, but the
        consumer goes on trying.
        """
        self._fetcher.check_process()
        self._fetcher.signal.block(self.done, self._fetcher.engine.config.timeout)
        self._report()

    def __await__(self) -> Generator[Any]:
        self._fetcher.check_process()
        yield from self._fetcher.signal.wait(self.done, self._fetcher.engine.config.timeout).__await__()
        self._report()

    def _what(self) -> str:
        return f"{self._fetcher.what}: {_VERBS[self._op]} {self._job}"

    def _report(self) -> None:
        if self.done():
            self._fetcher.unconfirmed.pop(self, None)

        failure = self._failure()
        if failure:
            raise failure

    def _failure(self) -> WaxwingError | None:
        if self._answered:
            return copy.copy(self._error)

        fetcher = self._fetcher
        why = "the consumer has closed without a response" if fetcher.ended else fetcher.engine.problem
        return unknown(self._what(), fetcher.error or why)


class Job(Delivery):
    """A fetched record. The consumer extends its lease until the program settles it, or `time_limit` has passed.

    The methods only queue the outcome, so any thread or task may call them. Repeating an outcome returns the first
    Settlement, and a different one raises RuntimeError. After the consumer's end, they raise ClosedError or its error.
    """

    _consumer: BaseConsumer  # It stays open for as long as a job is in work.
    _slot: Slot[Delivery]
    _generation: int
    _expires: float  # When the time limit ends.
    _counts_at_close = False  # The program has got it.

    def ack(self) -> Settlement:
        """The job is done."""
        return self._settle(_ACK)

    def retry(self, reason: str = "", delay: Duration | None = None) -> Settlement:
        """This attempt has failed. The record comes again after `delay` seconds, or else after the group's back-off."""
        return self._settle(_NACK, reason, Retry(reason, delay).delay)

    def reject(self, reason: str = "") -> Settlement:
        """The record must never be delivered again. It becomes a dead record."""
        return self._settle(_REJECT, reason)

    def postpone(self, delay: Duration) -> Settlement:
        """The record comes again after `delay` seconds, at most a year, and this attempt does not count."""
        return self._settle(_POSTPONE, delay=Postpone(delay).delay)

    def release(self) -> None:
        """Gives the record back at once, without using up an attempt. It does nothing after another outcome.

        The job has started, so its TTL no longer applies.
        """
        self._release("")

    def _release(self, reason: str) -> None:
        if "_settlement" not in vars(self) and not self._consumer._fetcher.ended:
            self._settle(_RELEASE, reason)

    def _settle(self, op: int, reason: str = "", delay: float | None = None) -> Settlement:
        fetcher = self._consumer._fetcher
        fetcher.check_open()
        reason = str(reason)

        # setdefault is atomic. A lock would stop a signal handler that interrupts this method and settles a job.
        new = Settlement(fetcher, op, self)
        first: Settlement = vars(self).setdefault("_settlement", new)
        if first is new:
            fetcher.submit(self, new, reason, delay)
        elif op not in (first._op, _RELEASE):
            raise RuntimeError(f"{new._what()}: {_VERBS[first._op]} was called before; settle each job only once")
        return first


class Fetch:
    """A call of `fetch` that waits for records."""

    def __init__(self, consumer: BaseConsumer, count: int) -> None:
        self.consumer = consumer
        self.count = count
        self.jobs: list[Job] = []  # The engine's thread sets it once.
        self.signal = Signal()

    def ready(self) -> bool:
        return bool(self.jobs) or self.consumer._fetcher.ended


class Fetcher(Member):
    """A member without handlers. Each fetched job has a slot until it is settled, so Member extends its lease.

    The engine's thread hands records to the waiting calls. So their leases last even if the caller is slow to wake up.
    """

    delivery = Job

    def __init__(self, engine: Engine, group: str, options: ConsumerOptions) -> None:
        checked(options, ConsumerOptions)
        super().__init__(engine, group, cast(ConsumeOptions, options))

        # Any thread uses these, with atomic operations only.
        self.unconfirmed: dict[Settlement, None] = {}  # Those without an answer, and failures that nobody has seen.
        self.untold: WeakKeyDictionary[object, WaxwingError] = WeakKeyDictionary()  # See Flush.report.
        self._submitted: deque[tuple[Job, Settlement, str, float | None]] = deque()
        self._queue_scheduled = False

        # Owned by the engine's thread.
        self._free = list(self.slots)
        self._fetches: deque[Fetch] = deque()
        self._settlements: dict[int, list[Settlement]] = {}  # For each unanswered item of a SETTLE, by its id().
        self._failed: deque[Settlement] = deque()

    def check_open(self) -> None:
        """Raises the reason why the consumer has ended. Any thread may call it."""
        self.check_process()
        if self.ended:
            raise copy.copy(self.error) or ClosedError(f"{self.what}: the consumer is closed")

    def is_gone(self) -> bool:
        """Whether closing has nothing to wait for. Any thread may call it."""
        return self.ended or self.engine.closed or self.engine.pid != os.getpid()

    def begin_fetch(self, fetch: Fetch) -> None:
        if self.ended:
            fetch.signal.notify()
            return

        self._fetches.append(fetch)
        self._hand_over()
        self._raise_demand()

    def cancel_fetch(self, fetch: Fetch) -> None:
        """Ends a call that has returned nothing. Records may have reached it in the meantime."""
        if fetch in self._fetches:
            self._fetches.remove(fetch)
        for job in fetch.jobs:
            job._release(_UNSTARTED)

    def _demand_locked(self) -> int:
        working = len(self.slots) - len(self._free)
        wanted = sum(fetch.count for fetch in self._fetches)
        return 0 if self.stopping else min(working + wanted, self._window)

    def on_frame(self, kind: int, fields: Fields) -> None:
        super().on_frame(kind, fields)
        self._hand_over()

    def _on_recall(self) -> None:
        with self.lock:
            self.queue.clear()  # No call waits for these records, or it would have got them.
        super()._on_recall()

    async def return_buffered(self) -> int:
        """Gives back the records that no call has fetched yet. Returns how many."""
        with self.lock:
            count = len(self.queue)
            while self.queue:
                self._settle_locked(_RELEASE, self.queue.popleft(), _UNSTARTED)

        self._send()
        return count

    def _hand_over(self) -> None:
        while self._fetches and self.queue:
            fetch = self._fetches.popleft()
            count = min(fetch.count, len(self.queue))
            fetch.jobs = [self._start_job(fetch.consumer) for _ in range(count)]
            fetch.signal.notify()

    def _start_job(self, consumer: BaseConsumer) -> Job:
        if self._free:
            slot = self._free.pop()
        else:
            slot = Slot()
            self.slots.append(slot)

        job = self._take(slot)
        assert isinstance(job, Job)
        job._consumer = consumer
        job._slot = slot
        job._generation = self._generation
        job._expires = slot.since + self._time_limit
        return job

    def _free_locked(self, slot: Slot[Delivery]) -> None:
        slot.job = None
        self._free.append(slot)

    def _abandon_locked(self, slot: Slot[Delivery], job: Delivery, why: str) -> None:
        super()._abandon_locked(slot, job, why)
        self._free_locked(slot)  # The program may never settle the job.

    def _forget(self) -> None:
        super()._forget()
        self._forgotten.clear()  # Jobs remember their generation instead.

        for settlements in self._settlements.values():
            for settlement in settlements:
                self._answer(settlement, _too_late(settlement))
        self._settlements.clear()
        self.signal.notify()

    def submit(self, job: Job, settlement: Settlement, reason: str, delay: float | None) -> None:
        """Passes an outcome to the engine's thread, from any thread."""
        if settlement._op != _RELEASE:
            self.unconfirmed[settlement] = None
        self._submitted.append((job, settlement, reason, delay))

        # Waking the engine costs a system call, so the outcomes of a batch share one.
        if not self._queue_scheduled:
            self._queue_scheduled = True
            self.engine.soon(self._queue_submitted)

    def _queue_submitted(self) -> None:
        self._queue_scheduled = False
        with self.lock:
            while self._submitted:
                self._queue_locked(*self._submitted.popleft())

        self._send()
        self.signal.notify()

    def _queue_locked(self, job: Job, settlement: Settlement, reason: str, delay: float | None) -> None:
        op = settlement._op
        is_held = job._slot.job is job
        if is_held:
            self._free_locked(job._slot)

        # The broker may accept a late ack, but not after a reset, or after the time limit has failed the job.
        is_late_ack = op == _ACK and job._generation == self._generation and monotonic() < job._expires
        if is_held and op in (_NACK, _REJECT) and job._lease_lost:
            # The interruption may be the cause, so no attempt is counted.
            self._settle_locked(_RELEASE, job)
            self._answer(settlement, _too_late(settlement))
        elif is_held or is_late_ack:
            self._settle_locked(op, job, reason, delay)
            if op != _RELEASE:
                self._settlements.setdefault(id(self._outbox[-1]), []).append(settlement)
        elif op != _RELEASE:
            self._answer(settlement, _too_late(settlement))

    def tick(self) -> None:
        if self._submitted:  # A KeyboardInterrupt may have kept `submit` from waking the engine.
            self._queue_submitted()
        super().tick()

    def on_final_answer(self, items: list[Fields], answer: Fields | Failure) -> None:
        stale = set(answer[1]) if isinstance(answer, list) else set()
        first = 0
        for item in items:
            for number, settlement in enumerate(self._settlements.pop(id(item), ()), first):
                error = None
                if isinstance(answer, Failure):
                    error = answer.error(settlement._what(), uncertain=answer.code == "limit")
                elif number in stale:
                    error = _too_late(settlement)
                self._answer(settlement, error)
            first += item[3]  # The item's count of records.
        self.signal.notify()

    def _answer(self, settlement: Settlement, error: WaxwingError | None) -> None:
        settlement._error = error
        settlement._answered = True
        if not error:
            self.unconfirmed.pop(settlement, None)
            return

        # A program may never flush, so the failures that wait for it are limited. The oldest ones stay.
        while self._failed and self._failed[0] not in self.unconfirmed:
            self._failed.popleft()
        if len(self._failed) < _FAILURES_MAX:
            self._failed.append(settlement)
        else:
            self.unconfirmed.pop(settlement, None)

    def unsubscribe_fields(self) -> Fields:
        """Lists the program's unsettled jobs, which count. Otherwise a record that makes it fail would never die."""
        with self.lock:
            self.queue.clear()
            for slot, job in self._running_locked():
                if job._lease_lost or not cast(Job, job)._counts_at_close:
                    self._free_locked(slot)
            self._drop_releases_locked()
            return [self.id, True, self._held_locked()]

    def _is_idle(self) -> bool:
        return self.stopping or super()._is_idle()  # No handler runs, so a stop has nothing to wait for.

    async def withdraw(self) -> None:
        self._queue_submitted()
        await super().withdraw()

    def end(self, error: BaseException | None) -> None:
        super().end(error)
        while self._fetches:
            self._fetches.popleft().signal.notify()


def _too_late(settlement: Settlement) -> LeaseLostError:
    return LeaseLostError(f"{settlement._what()}: it did not count, because the lease was lost; the job may run again")


class Flush:
    """Waits for the settlements that exist when it is created, so that other threads cannot prolong it."""

    def __init__(self, fetcher: Fetcher) -> None:
        fetcher.check_process()
        self._fetcher = fetcher
        self._all = list(fetcher.unconfirmed.copy())
        self._waiting = self._all.copy()

    def ready(self) -> bool:
        while self._waiting and self._waiting[-1].done():
            self._waiting.pop()
        return not self._waiting

    def report(self) -> None:
        """Raises a failure. The thread or task that has settled the job still gets it from its own flush."""
        caller = _current_caller()
        errors = []
        for settlement in self._all:
            is_final = settlement.done()
            failure = settlement._failure()
            if failure:
                errors.append(failure)

            if is_final:
                if failure and settlement._caller is not caller:
                    self._fetcher.untold[settlement._caller] = copy.copy(failure)
                self._fetcher.unconfirmed.pop(settlement, None)

        if len(errors) > 1:
            errors[0].add_note(f"{len(errors) - 1} more settlements have failed; each Settlement has its own result")

        untold = self._fetcher.untold.pop(caller, None)
        if untold:
            errors.append(untold)
        if errors:
            raise errors[0]


class BaseConsumer:
    def __init__(self, fetcher: Fetcher, client: object) -> None:
        self._fetcher = fetcher
        self._client = client  # A client that is garbage collected closes itself.
        self._timeout = fetcher.engine.config.timeout

    @contextmanager
    def _fetching(self, count: int) -> Iterator[tuple[Fetch, list[Job]]]:
        """Asks for records while the block waits. If the block ends without an exception, the list gets the jobs."""
        if not isinstance(count, int) or count < 1:
            raise ValueError(f"count is {count!r}; it must be a whole number from 1")

        fetcher = self._fetcher
        fetcher.check_open()
        fetch = Fetch(self, count)
        jobs: list[Job] = []
        try:
            fetcher.engine.soon(fetcher.begin_fetch, fetch)
            yield fetch, jobs
            fetcher.check_open()
            jobs += fetch.jobs
            for job in jobs:
                job._counts_at_close = True
        finally:
            if not jobs:
                fetcher.engine.soon(fetcher.cancel_fetch, fetch)

    def __del__(self) -> None:
        self._fetcher.request_stop()


def _wait_seconds(wait: Duration) -> float:
    return max(wire.seconds("wait", wait, zero=True), _WAIT_SECONDS_MIN)


class Consumer(BaseConsumer):
    """A member of a group, from `Client.open_consumer`. It rejoins by itself, and any number of threads may use it."""

    def fetch(self, count: int, wait: Duration = 30) -> list[Job]:
        """Returns up to `count` jobs as soon as there is one, or none after `wait` seconds, which is at least 0.1.

        It raises ClosedError after `close`, and NotFoundError or DeniedError if the broker has ended the membership.
        """
        seconds = _wait_seconds(wait)
        with self._fetching(count) as (fetch, jobs):
            fetch.signal.block(fetch.ready, seconds)
        return jobs

    def flush(self) -> None:
        """Waits for all settlements so far, like `Settlement.result`.

        It raises a failure that nobody has seen, or one of this thread or task that only another flush has raised.
        """
        flush = Flush(self._fetcher)
        self._fetcher.signal.block(flush.ready, self._timeout)
        flush.report()

    def close(self) -> None:
        """Flushes, and leaves the group. Unsettled jobs go to other members, and their attempt counts."""
        fetcher = self._fetcher
        try:
            self.flush()
        finally:
            fetcher.request_stop()
            fetcher.signal.block(fetcher.is_gone, self._timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncConsumer(BaseConsumer):
    """A Consumer for asyncio. It joins with `async with`, `await` or the first fetch."""

    _opening: Pending[None] | None = None

    def _open(self) -> Pending[None]:
        self._fetcher.check_process()
        self._opening = self._opening or self._fetcher.engine.submit(self._fetcher.open())
        return self._opening

    async def fetch(self, count: int, wait: Duration = 30) -> list[Job]:
        """As `Consumer.fetch`. A canceled call takes no record."""
        seconds = _wait_seconds(wait)
        self._open()
        with self._fetching(count) as (fetch, jobs):
            await fetch.signal.wait(fetch.ready, seconds)
        return jobs

    async def flush(self) -> None:
        """As `Consumer.flush`."""
        flush = Flush(self._fetcher)
        await self._fetcher.signal.wait(flush.ready, self._timeout)
        flush.report()

    async def close(self) -> None:
        """As `Consumer.close`."""
        fetcher = self._fetcher
        try:
            await self.flush()
        finally:
            fetcher.request_stop()
            await fetcher.signal.wait(fetcher.is_gone, self._timeout)

    async def __aenter__(self) -> Self:
        try:
            await self._open()
        except BaseException:
            self._fetcher.request_stop()
            raise
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

"""Pipelined publishing. Callers fill batches in their own threads; the engine's thread sends them.

A partition has one batch in flight, and the next one grows meanwhile. So order needs no further rule.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import threading
from collections import deque
from collections.abc import Callable, Generator
from functools import partial
from math import inf
from time import monotonic
from typing import Any

import msgpack

from . import _wire as wire
from ._connection import Answer, log
from ._engine import Engine, pause
from ._scope import ClientFailures, FailedRecord, Failures, Scope, Tally, current_scope
from ._signal import Signal
from ._wire import Fields
from .errors import ClosedError, Failure, WaxwingError, copied
from .records import Ack, time_of

_BATCH_BYTES = 1 << 20
_RECORD_OVERHEAD = 64  # The memory of a record beyond its bytes. It also keeps a batch below 65,535 records.
_TOPIC_SECONDS = 30  # After this time an idle topic is forgotten, and a busy one is asked for new partitions.


class Topic:
    def __init__(self, name: str, incarnation: int, partitions: int) -> None:
        self.name, self.incarnation, self.count = name, incarnation, partitions
        self.partitions: dict[int, Partition] = {}
        self.keyless = random.getrandbits(31)  # Moves on with each batch that is sent.
        self.resolved = monotonic()
        self.stale = False  # The broker has not found it, or one of its partitions. New records wait for its answer.

    def choose(self, key: bytes | None, partition: int | None) -> int:
        if partition is None:
            return (self.keyless if key is None or self.count == 1 else wire.key_hash(key)) % self.count
        if not isinstance(partition, int) or not 0 <= partition < 2**31:
            raise ValueError(f"partition is {partition!r}; it must be a whole number from 0")
        return partition

    def heads(self) -> list[Batch]:
        return [partition.batches[0] for partition in self.partitions.values() if partition.batches]


class Placed(bytes):
    """A record whose caller has named its partition."""


class Partition:
    def __init__(self, topic: Topic, number: int) -> None:
        self.topic, self.number = topic, number
        self.batches: deque[Batch] = deque()
        self.producer = b""  # Empty: the next batch starts an epoch.
        self.epoch = self.sequence = 0


class Batch:
    def __init__(self, partition: Partition, deadline: float) -> None:
        self.partition, self.deadline = partition, deadline
        self.records: list[bytes] = []
        self.scopes: list[Failures | None] = []  # One for each record; None if its caller waits for it.
        self.size = 0
        self.open = True
        self.numbered = self.flying = self.done = False
        self.doubt = False  # An earlier attempt may be in the log.
        self.failures, self.not_before = 0, 0.0  # inf: it waits until its topic is resolved again.
        self.last: Failure | None = None
        self.signal = Signal()
        # Once it is done, one of these holds.
        self.offset = self.time_ms = 0
        self.error: WaxwingError | None = None
        self.moved: list[Receipt] = []  # Its records are in other batches now.
        self.failed: dict[int, FailedRecord] = {}  # With an error: the records of `send`, by index.

    @property
    def what(self) -> str:
        return f"publish to {self.partition.topic.name}"

    def is_done(self) -> bool:
        return self.done

    def has_outcomes(self) -> bool:
        return self.done and all(receipt.done() for receipt in self.moved)


class Receipt:
    """The outcome of a record that was sent. Await it, or call `result`. Cancelling does not take the record back."""

    __slots__ = ("_batch", "_index", "_producer")

    def __init__(self, producer: Producer, batch: Batch, index: int) -> None:
        self._producer, self._batch, self._index = producer, batch, index

    def done(self) -> bool:
        while (done := self._batch.done) and self._batch.moved:
            other = self._batch.moved[self._index]
            self._batch, self._index = other._batch, other._index
        return done

    def result(self) -> Ack:
        """Blocks until the record is stored, or raises RejectedError or UnknownOutcomeError."""
        while not self.done():
            self._producer.check_process()
            self._batch.signal.block(self._batch.is_done)
        batch = self._batch
        if error := batch.error:
            if record := batch.failed.get(self._index):
                self._producer.mark_seen(record)
            raise _copy_of(error)
        partition = batch.partition
        return Ack(partition.topic.name, partition.number, batch.offset + self._index, time_of(batch.time_ms))

    async def _wait(self) -> Ack:
        while not self.done():
            self._producer.check_process()
            await self._batch.signal.wait(self._batch.is_done)
        return self.result()

    def __await__(self) -> Generator[Any, None, Ack]:
        return self._wait().__await__()


class Producer:
    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.id = os.urandom(16)
        self.room = Signal()
        self.closing = False
        self._failures = ClientFailures()
        self._epochs = itertools.count(1)
        self._resolving: dict[str, asyncio.Task[Topic]] = {}
        self._limit = engine.config.buffer_bytes
        self._lock = threading.RLock()  # Only because it knows its owner.
        # Guarded by _lock, as are all partitions and batches.
        self._pack = msgpack.Packer().pack
        self._topics: dict[str, Topic] = {}
        self._busy: dict[Partition, None] = {}
        self._size = 0
        self._woken = False
        engine.on_tick, engine.on_change = self._tick, self._on_change  # Last, because its thread runs already.

    def check_process(self) -> None:
        if self.engine.pid != os.getpid():
            raise ClosedError("the record belongs to the parent process, and only that learns its outcome")

    def is_interrupted(self) -> bool:
        """Whether the caller is a signal handler that runs in the middle of `add`."""
        return bool(self._lock._is_owned())  # type: ignore[attr-defined]

    def add(self, name: str, record: Fields, number: int | None, scope: Failures | None) -> Receipt | None:
        """Any thread queues a record. After None it awaits `prepare`, and tries again."""
        with self._lock:
            topic = self._topics.get(name)
            if topic is None or topic.stale or self._size >= self._limit or self.closing:
                return None
            blob = self._pack(record)
            if len(blob) > self.engine.record_bytes:
                self.check_size(f"publish to {name}", len(blob), self.engine.record_bytes)
            if number is not None:
                blob = Placed(blob)
            return self._append_locked(topic, topic.choose(record[0], number), blob, scope)

    def _append_locked(self, topic: Topic, number: int, blob: bytes, scope: Failures | None) -> Receipt:
        size = len(blob) + _RECORD_OVERHEAD
        partition = topic.partitions.get(number) or topic.partitions.setdefault(number, Partition(topic, number))
        batch = partition.batches[-1] if partition.batches else None
        if not batch or not batch.open or batch.size + size > min(_BATCH_BYTES, self.engine.batch_bytes):
            batch = Batch(partition, self.engine.deadline())
            partition.batches.append(batch)
            self._busy[partition] = None
            if not self._woken and len(partition.batches) == 1:
                self._woken = True
                self.engine.soon(self._send)
        batch.records.append(blob)
        batch.size += size
        self._size += size
        batch.scopes.append(scope)
        if scope:
            scope.has_sent = True
        return Receipt(self, batch, len(batch.records) - 1)

    @staticmethod
    def check_size(what: str, size: int, limit: int) -> None:
        if size > limit:
            raise Failure(5, f"{size} bytes are more than the broker's limit of {limit}").error(what)

    async def prepare(self, name: str, deadline: float) -> None:
        await self.topic(name, deadline)
        while not await self.room.wait(lambda: self._size < self._limit or self.closing, deadline - monotonic()):
            if (deadline := self.engine.throttled_until) < monotonic():
                raise self.engine.give_up(f"publish to {name}: wait for room in the buffer")

    async def topic(self, name: str, deadline: float) -> Topic:
        if self.closing:
            raise ClosedError(f"publish to {name}: the client is closed")
        if (topic := self._topics.get(name)) and not topic.stale:
            return topic
        task = self._refresh(name)
        await asyncio.wait([task], timeout=deadline - monotonic() + 0.1)
        if not task.done():
            raise self.engine.give_up(f"publish to {name}")
        return task.result()

    def _refresh(self, name: str) -> asyncio.Task[Topic]:
        if name not in self._resolving:
            self._resolving[name] = task = self.engine.spawn(self._resolve(name))
            task.add_done_callback(lambda _: task.exception())  # Nobody may wait for it.
        return self._resolving[name]

    async def _resolve(self, name: str) -> Topic:
        engine, fields = self.engine, [[name], True, wire.LINEARIZABLE]
        try:
            answer, _ = await engine.call(f"publish to {name}", wire.TOPIC_RESOLVE, fields, engine.deadline())
            incarnation, count = answer[1][0][:2]
            old = self._topics.get(name)
            if old and old.incarnation == incarnation:
                old.count, old.stale = count, False
                return old
            return await self._replace(old, Topic(name, incarnation, count))
        finally:
            del self._resolving[name]
            self._fail_waiting(name)

    async def _replace(self, old: Topic | None, topic: Topic) -> Topic:
        """Moves the records of a deleted topic to the new one, in order. None of them may be stored already."""
        if old:
            with self._lock:
                old.stale = True
            await self.room.wait(lambda: all(batch.not_before == inf for batch in old.heads()))
        moved = []
        with self._lock:
            self._topics[topic.name] = topic
            while old and (heads := old.heads()):
                for batch in heads:
                    for blob, scope in zip(batch.records, batch.scopes, strict=True):
                        named = batch.partition.number if isinstance(blob, Placed) else None
                        number = topic.choose(msgpack.unpackb(blob)[0], named)
                        batch.moved.append(self._append_locked(topic, number, blob, scope))
                    self._finish_locked(batch, None)
                moved += heads
        self._notify(moved)
        return topic

    def _fail_waiting(self, name: str) -> None:
        """No other topic has taken these batches, so the broker's refusal stands."""
        with self._lock:
            topic = self._topics.get(name)
            failed = [batch for batch in topic.heads() if batch.not_before == inf] if topic else []
            for batch in failed:
                assert batch.last
                self._finish_locked(batch, batch.last.error(batch.what))
        self._send()
        self._notify(failed)

    def _send(self) -> None:
        """Sends the first batch of each partition that has none in flight, in few frames."""
        connection, now = self.engine.connection, monotonic()
        frames: list[tuple[bytes, list[Batch], list[Fields]]] = []
        with self._lock:
            self._woken = False
            if not connection:
                if self._busy:
                    self.engine.dial()
                return
            room = 0
            for partition in self._busy:
                batch, topic = partition.batches[0], partition.topic
                if batch.flying or batch.not_before > now:
                    continue
                if not batch.numbered and partition.producer != self.id:
                    partition.producer, partition.epoch, partition.sequence = self.id, next(self._epochs), 0
                batch.open, batch.numbered, batch.flying = False, True, True
                topic.keyless += topic.keyless % topic.count == partition.number
                room -= batch.size + 512
                if room < 0 or frames[-1][0] != partition.producer or len(frames[-1][1]) == 1024:
                    frames.append((partition.producer, [], []))
                    room = min(self.engine.frame_bytes, 2 * _BATCH_BYTES) - batch.size - 1024
                place = [topic.name, partition.number, topic.incarnation]
                numbers = [partition.epoch, partition.sequence, partition.sequence]
                frames[-1][1].append(batch)
                frames[-1][2].append([*place, *numbers, False, 0, len(batch.records), b"".join(batch.records)])
        for producer, batches, fields in frames:
            connection.request(wire.PUBLISH, [producer, False, fields], partial(self._on_answer, batches))

    def _on_answer(self, batches: list[Batch], answer: Answer) -> None:
        results: list[Answer] = [answer] * len(batches)
        if isinstance(answer, list):
            results = answer[1]
            for error in answer[2]:
                results[error[7]] = Failure.of(error)
        with self._lock:
            for batch, result in zip(batches, results, strict=True):
                batch.flying = False
                if not batch.done:
                    self._on_result_locked(batch, result)
        self._send()
        self._notify(batches)

    def _on_result_locked(self, batch: Batch, result: Answer) -> None:
        partition = batch.partition
        if isinstance(result, list):
            if result[3] and not batch.doubt:
                self.id = os.urandom(16)
                self._finish_locked(batch, copied(batch.what))
                return
            batch.offset, batch.time_ms = result[1:3]
            partition.sequence += len(batch.records)
            self._finish_locked(batch, None)
        elif result is None:
            batch.doubt = True
        elif result.unknown or result.retry:
            batch.doubt |= result.unknown
            self._retry_locked(batch, result)
        elif result.code in ("sequence", "fenced") and not batch.doubt:  # The ID is forgotten, or a copy uses it.
            if partition.producer == self.id:
                self.id = os.urandom(16)
            batch.numbered = False
            self._retry_locked(batch, result)
        elif result.code in ("invalid", "too_large") and len(batch.records) > 1 and not batch.doubt:
            self._split_locked(batch)
        elif result.code in ("recreated", "not_found") and not batch.doubt:
            batch.last, batch.not_before, partition.topic.stale = result, inf, True
            self._refresh(partition.topic.name)
        else:
            self._finish_locked(batch, result.error(batch.what, batch.doubt))

    def _retry_locked(self, batch: Batch, failure: Failure) -> None:
        wait = pause(batch.failures)
        batch.last, batch.failures, batch.not_before = failure, batch.failures + 1, monotonic() + wait
        self.engine.loop.call_later(wait + 0.001, self._send)

    def _split_locked(self, batch: Batch) -> None:
        """Sends each half alone, so that a bad record does not fail the records of other callers."""
        partition, middle = batch.partition, len(batch.records) // 2
        first, second = Batch(partition, batch.deadline), Batch(partition, batch.deadline)
        first.scopes, second.scopes = batch.scopes[:middle], batch.scopes[middle:]
        partition.batches.popleft()
        for half, records in (second, batch.records[middle:]), (first, batch.records[:middle]):
            half.records, half.open = records, False
            half.size = sum(map(len, records)) + len(records) * _RECORD_OVERHEAD
            partition.batches.appendleft(half)
        batch.moved = [Receipt(self, half, i) for half in (first, second) for i in range(len(half.records))]
        batch.records, batch.scopes, batch.done = [], [], True

    def _finish_locked(self, batch: Batch, error: WaxwingError | None) -> None:
        """The batch is the first of its partition."""
        partition = batch.partition
        partition.batches.popleft()
        if not partition.batches:
            del self._busy[partition]
        if error:
            partition.producer = b""
            for index, scope in enumerate(batch.scopes):
                if scope:
                    batch.failed[index] = self._failures.add(error, scope)
            if batch.failed:
                self.engine.loop.call_soon(log.error, "%d records are not acknowledged: %s", len(batch.records), error)
        self._size -= batch.size
        batch.error, batch.records, batch.scopes, batch.done = error, [], [], True

    def _notify(self, batches: list[Batch]) -> None:
        for batch in batches:
            batch.signal.notify()
        self.room.notify()

    def _on_change(self) -> None:
        if self.engine.closed or self.engine.refusal:
            self._expire(inf)
        else:
            self._send()

    def _expire(self, now: float) -> None:
        failed = []
        with self._lock:
            for partition in list(self._busy):
                while partition.batches and (batch := partition.batches[0]).deadline <= now:
                    self._finish_locked(batch, self.engine.give_up(batch.what, batch.doubt or batch.flying, batch.last))
                    failed.append(batch)
                # A record that joined an old batch would get only the rest of its time.
                if partition.batches and partition.batches[-1].deadline - now < self.engine.config.timeout * 0.95:
                    partition.batches[-1].open = False
        if failed:
            self._send()
            self._notify(failed)

    def _tick(self) -> None:
        now = monotonic()
        if now > self.engine.throttled_until:
            self._expire(now)
        with self._lock:
            for topic in [t for t in self._topics.values() if now - t.resolved > _TOPIC_SECONDS]:
                if topic.heads():
                    topic.resolved = now
                    self._refresh(topic.name)
                else:
                    del self._topics[topic.name]

    async def drain(self) -> None:
        """Waits for the outcome of the records that are queued now."""
        with self._lock:
            batches = [batch for partition in self._busy for batch in partition.batches]
        for batch in batches:
            await self.room.wait(batch.has_outcomes)

    def failures_of(self, scope: Scope) -> Failures:
        return scope.failures_in(self._failures.unseen)

    def mark_seen(self, record: FailedRecord) -> None:
        if self.engine.pid != os.getpid():  # A fork may have copied the lock while it was held.
            return

        with self._lock:
            record.mark_seen(self.failures_of(current_scope()))

    def begin_flush(self, scope: Scope) -> Callable[[], None]:
        """Returns the function that raises a failure once the records have their outcomes."""
        failures = self.failures_of(scope)
        return partial(self._report, failures, failures.reported)

    def begin_close(self) -> Callable[[], None]:
        """The same for all failures that nobody has seen."""
        return partial(self._report, self._failures.unseen, self._failures.unseen.reported)

    def _report(self, failures: Failures, before: Tally | None) -> None:
        with self._lock:
            if failures.owner:
                self._failures.adopt(failures)
            error = failures.report(before)
        if error:
            raise _copy_of(error)


def _copy_of(error: WaxwingError) -> WaxwingError:
    """Each caller raises an error of its own, because raising adds the caller's frames to it."""
    return type(error)(str(error), error.code, error.retryable)

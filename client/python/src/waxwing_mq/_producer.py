"""Pipelined publishing. Callers fill batches in their own threads; the engine's thread sends them.

A partition has only one batch in flight, which keeps its records in order. The next batch grows meanwhile.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import threading
from collections import deque
from collections.abc import Callable, Generator, Sequence
from functools import partial
from math import inf
from typing import Any

import msgpack

from . import _wire as wire
from ._compression import Compressor
from ._connection import Answer
from ._engine import Engine, retry_pause
from ._internals import is_held
from ._log import Sender, log
from ._native import Lock, monotonic
from ._pending import STALLED, Watchdog
from ._signal import Signal
from ._unread import Tally, UnreadFailures
from ._wire import Fields
from .errors import ClosedError, Failure, UnavailableError, WaxwingError, shared_producer_error, unknown
from .records import Ack, time_of

_BATCH_BYTES = 1 << 20
_RECORD_OVERHEAD = 64  # The memory of a record beyond its bytes. It also keeps a batch below 65,535 records.
_REFUSED_BUFFERS = 3  # How many buffers of records may wait for full queues, besides those of other topics.
_TOPIC_SECONDS = 30  # After this time an idle topic is forgotten, and a busy one is asked for new partitions.
_FAILED = "records are not acknowledged"


class Topic:
    def __init__(self, name: str, incarnation: int, partitions: int) -> None:
        self.name = name
        self.incarnation = incarnation
        self.count = partitions
        self.partitions: dict[int, Partition] = {}
        self.keyless_counter = random.getrandbits(31)  # Picks the partition for records without a key.
        self.compressor = Compressor()  # Only the engine's thread uses it.
        self.resolved = monotonic()
        self.used = self.resolved  # When its latest batch began.

        # Set when the broker has not found the topic or a partition. New records wait until it is resolved again.
        self.stale = False

    def choose(self, key: bytes | None, partition: int | None) -> int:
        """Returns the partition for a record. `partition` is the caller's choice, if there is one."""
        if partition is None:
            return (self.keyless_counter if key is None or self.count == 1 else wire.key_hash(key)) % self.count
        if not isinstance(partition, int) or not 0 <= partition < 2**31:
            raise ValueError(f"partition is {partition!r}; it must be a whole number from 0")
        return partition

    def first_batches(self) -> list[Batch]:
        return [partition.batches[0] for partition in self.partitions.values() if partition.batches]


class ExplicitlyPartitioned(bytes):
    """An encoded record whose caller has named its partition. It keeps that partition if the topic is recreated."""


class Partition:
    def __init__(self, topic: Topic, number: int) -> None:
        self.topic = topic
        self.number = number
        self.batches: deque[Batch] = deque()
        self.producer = b""  # The producer ID in use here. If it is empty, the next batch starts a new epoch.
        self.epoch = self.sequence = 0


class Batch:
    def __init__(self, partition: Partition, deadline: float) -> None:
        self.partition = partition
        self.deadline = deadline
        self.records: list[bytes] = []
        self.senders: list[Sender | None] = []  # One for each record; None if its caller waits for it.
        self.size = 0
        self.open = True  # Records may still be added.

        self.numbered = False  # The batch was sent, and a retry must use the same producer ID, epoch and sequence.
        self.in_flight = False
        self.done = False
        self.uncertain = False  # An earlier attempt may be in the log.
        self.failures = 0
        self.not_before = 0.0  # The time of the next attempt, or inf until the topic is resolved again.
        self.last: Failure | None = None
        self.signal = Signal()

        # A batch that is done has either an offset, an error, or moved records.
        self.offset = self.time_ms = 0
        self.error: WaxwingError | None = None
        self.moved: list[Receipt] = []  # The new place of each record, after a split or in a recreated topic.
        self.unread: dict[int, Tally] = {}  # With an error: what counts each record of `send`, by index.

    @property
    def what(self) -> str:
        return f"publish to {self.partition.topic.name}"

    def is_done(self) -> bool:
        return self.done

    def has_outcomes(self) -> bool:
        return self.done and all(receipt.done() for receipt in self.moved)


class Receipt:
    """The outcome of a record that was sent. Await it, or call `result`. Canceling does not take the record back."""

    __slots__ = ("_batch", "_index", "_producer")

    def __init__(self, producer: Producer, batch: Batch, index: int) -> None:
        self._producer = producer
        self._batch = batch
        self._index = index

    def _place(self) -> Receipt:
        """Follows the record if it has moved. A receipt never changes, so that threads can share it."""
        receipt = self
        while receipt._batch.done and receipt._batch.moved:  # `moved` is complete only once `done` is set.
            receipt = receipt._batch.moved[receipt._index]
        return receipt

    def done(self) -> bool:
        batch = self._place()._batch
        return batch.done and (not batch.moved or self.done())  # The record may have moved again just now.

    def result(self) -> Ack:
        """Blocks until the record is stored, or raises RejectedError or UnknownOutcomeError."""
        self._block()
        if error := self._read_error():
            raise copy_of(error)

        place = self._place()
        batch = place._batch
        partition = batch.partition
        return Ack(partition.topic.name, partition.number, batch.offset + place._index, time_of(batch.time_ms))

    def _read_error(self) -> WaxwingError | None:
        """Returns the failure of a record that is done. `close` then no longer raises it."""
        place = self._place()
        if place._index in place._batch.unread:
            self._producer.mark_read(place._batch, place._index)
        return place._batch.error

    def _outcome(self) -> Ack | WaxwingError | None:
        """Returns the outcome if there is one. Unlike `result`, it leaves a failure for `close` to raise."""
        if not self.done():
            return None
        return self._place()._batch.error or self.result()

    def _block(self) -> None:
        while not self.done():
            self._producer.check_process()
            batch = self._place()._batch
            Watchdog(self._producer.engine).block(batch.signal, batch.is_done)

    async def _suspend(self) -> None:
        while not self.done():
            self._producer.check_process()
            batch = self._place()._batch
            await Watchdog(self._producer.engine).wait(batch.signal, batch.is_done)

    async def _wait(self) -> Ack:
        await self._suspend()
        return self.result()

    def __await__(self) -> Generator[Any, None, Ack]:
        return self._wait().__await__()


class Producer:
    __slots__ = ("__dict__", "_lock")  # See Lock.

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.id = os.urandom(16)
        self.room = Signal()  # Notified when batches finish, which frees room in the buffer.
        self.closing = False
        self.auto_create = True  # Whether the broker may create a missing topic, if its policy has such a rule.
        self.kept: set[str] = set()  # These topics are never forgotten, so that `add` needs no lookup in an outage.
        self._epochs = itertools.count(1)
        self._resolving: dict[str, asyncio.Task[Topic]] = {}
        self._limit = engine.config.buffer_bytes
        self._lock = Lock()
        self._lock_seconds = min(max(engine.config.timeout / 2, 1), threading.TIMEOUT_MAX)  # See with_lock.
        engine.locks.add(self._lock)

        # Guarded by _lock, as are all partitions and batches.
        self._pack = msgpack.Packer().pack
        self._topics: dict[str, Topic] = {}
        self._busy: dict[Partition, None] = {}  # The partitions that have batches, as an ordered set.
        self._size = 0
        self._unread = UnreadFailures()
        self._send_scheduled = False

        # These come last, because the engine's thread is already running and may call them at once.
        engine.on_tick = self._tick
        engine.on_change = self._on_change

    def check_process(self) -> None:
        if self.engine.pid != os.getpid():
            raise ClosedError("the record belongs to the parent process, and only that learns its outcome")

    def with_lock[T](self, function: Callable[..., T], *arguments: object) -> T:
        """Calls a function under the lock, for a thread of the program.

        A destructor may interrupt the lock's holder and wait for this very caller, for example in order to log. So the
        wait is limited. It has two halves, because a frozen process uses one of them up.
        """
        try:
            if self._lock.acquire(True, self._lock_seconds) or self._lock.acquire(True, self._lock_seconds):
                return function(*arguments)
            raise unknown("wait for the buffer", STALLED, "timeout")
        finally:
            # Any call before the release would let a KeyboardInterrupt skip it.
            try:  # noqa: SIM105
                self._lock.release()
            except RuntimeError:  # It was not acquired.
                pass

    def add(self, name: str, record: Fields, number: int | None, sender: Sender | None) -> Receipt | None:
        """Queues a record, from any thread. If it returns None, the caller must await `prepare` and try again."""
        return self.with_lock(self._add_locked, name, record, number, sender, is_held(self._lock))

    def _add_locked(
        self, name: str, record: Fields, number: int | None, sender: Sender | None, nested: bool
    ) -> Receipt | None:
        """`nested` says that a signal handler or a destructor has interrupted code that holds the lock."""
        topic = self._topics.get(name)
        if topic is None or topic.stale or not self._has_room(name) or self.closing:
            return None

        blob = msgpack.packb(record) if nested else self._pack(record)
        if len(blob) > self.engine.record_bytes:
            self.check_size(f"publish to {name}", len(blob), self.engine.record_bytes)

        if number is not None:
            blob = ExplicitlyPartitioned(blob)
        append = self._append_later if nested else self._append_locked
        return append(topic, topic.choose(record[0], number), blob, sender)

    def _has_room(self, name: str) -> bool:
        """Whether the buffer takes a record for a topic. Records that wait for another, full queue do not count.

        It needs no lock, because it iterates over copies.
        """
        if self._size < self._limit:
            return True

        refused = 0
        for partition in list(self._busy):
            batches = list(partition.batches)
            if partition.topic.name != name and batches and batches[0].last and batches[0].last.code == "overloaded":
                refused += sum(batch.size for batch in batches)
        return self._size - min(refused, _REFUSED_BUFFERS * self._limit) < self._limit

    def _append_later(self, topic: Topic, number: int, blob: bytes, sender: Sender | None) -> Receipt:
        """Lets the engine's thread append a record, because the batches are in the middle of a change."""
        placeholder = Batch(Partition(topic, number), inf)

        def append() -> None:
            with self._lock:
                placeholder.moved = [self._append_locked(topic, number, blob, sender)]
                placeholder.done = True
            placeholder.signal.notify()

        self.engine.soon(append)
        return Receipt(self, placeholder, 0)

    def _append_locked(self, topic: Topic, number: int, blob: bytes, sender: Sender | None) -> Receipt:
        size = len(blob) + _RECORD_OVERHEAD
        partition = topic.partitions.get(number) or topic.partitions.setdefault(number, Partition(topic, number))

        # Records share the deadline of their batch. Close a batch once it has used 5 % of the timeout, so that new
        # records get nearly all of their time.
        batch = partition.batches[-1] if partition.batches else None
        if batch and batch.deadline - monotonic() < self.engine.config.timeout * 0.95:
            batch.open = False

        if not batch or not batch.open or batch.size + size > min(_BATCH_BYTES, self.engine.batch_bytes):
            batch = Batch(partition, self.engine.deadline())
            partition.batches.append(batch)
            self._busy[partition] = None

            # Ask now, and not after the batch: a later question could create a topic again that was just removed.
            topic.used = monotonic()
            if topic.used - topic.resolved > _TOPIC_SECONDS:
                topic.resolved = topic.used
                self.engine.soon(self._refresh, topic.name)

            # A batch behind another one needs no wake-up: it is sent when the earlier batch is answered.
            if not self._send_scheduled and len(partition.batches) == 1:
                self._send_scheduled = True
                self.engine.soon(self._send)

        batch.records.append(blob)
        batch.size += size
        self._size += size
        batch.senders.append(sender)
        return Receipt(self, batch, len(batch.records) - 1)

    @staticmethod
    def check_size(what: str, size: int, limit: int) -> None:
        if size > limit:
            raise Failure(5, f"{size} bytes are more than the broker's limit of {limit}").error(what)

    async def prepare(self, name: str, deadline: float) -> None:
        """Waits until the topic is resolved and the buffer has room."""
        await self.topic(name, deadline)
        while not await self.room.wait(lambda: self._has_room(name) or self.closing, deadline - monotonic()):
            # A publish does not time out while the broker throttles this client.
            deadline = self.engine.throttled_until
            if deadline < monotonic():
                raise self.engine.give_up(f"publish to {name}: wait for room in the buffer")

    async def topic(self, name: str, deadline: float) -> Topic:
        if self.closing:
            raise ClosedError(f"publish to {name}: the client is closed")
        if (topic := self._topics.get(name)) and not topic.stale:
            return topic

        # A question that is already under way may run out of time before this caller does.
        if name in self._resolving:
            try:
                return await self._await_topic(name, deadline)
            except UnavailableError:
                if deadline <= monotonic():
                    raise

        return await self._await_topic(name, deadline)

    async def _await_topic(self, name: str, deadline: float) -> Topic:
        # Callers share the task. Unlike wait_for, asyncio.wait does not cancel it when one of them gives up.
        task = self._refresh(name)
        await asyncio.wait([task], timeout=deadline - monotonic() + 0.1)
        if not task.done():
            raise self.engine.give_up(f"publish to {name}")
        return task.result()

    def _refresh(self, name: str) -> asyncio.Task[Topic]:
        if name not in self._resolving:
            self._resolving[name] = task = self.engine.spawn(self._resolve(name))

            # The task may have no waiter. Fetching its exception keeps asyncio from logging it.
            task.add_done_callback(lambda _: task.exception())
        return self._resolving[name]

    async def _resolve(self, name: str) -> Topic:
        """Asks the broker for the topic's incarnation and number of partitions. The broker may create the topic."""
        engine = self.engine
        fields = [[name], self.auto_create, wire.LINEARIZABLE]
        try:
            answer, _ = await engine.call(f"publish to {name}", wire.TOPIC_RESOLVE, fields, engine.deadline())
            incarnation, count = answer[1][0][:2]

            old = self._topics.get(name)
            if old and old.incarnation == incarnation:
                old.count = count
                old.stale = False
                return old
            return await self._replace(old, Topic(name, incarnation, count))
        finally:
            del self._resolving[name]
            self._fail_waiting(name)

    async def _replace(self, old: Topic | None, topic: Topic) -> Topic:
        """Installs a newly resolved topic, and moves the queued records of its deleted predecessor to it, in order."""
        if old:
            with self._lock:
                old.stale = True

            # A record may move only if it is certainly not stored, so wait until the broker has refused the first batch
            # of each partition.
            await self.room.wait(lambda: all(batch.not_before == inf for batch in old.first_batches()))

        moved = []
        with self._lock:
            self._topics[topic.name] = topic
            while old and (first_batches := old.first_batches()):
                for batch in first_batches:
                    for blob, sender in zip(batch.records, batch.senders, strict=True):
                        named = batch.partition.number if isinstance(blob, ExplicitlyPartitioned) else None
                        key = msgpack.unpackb(blob)[0]
                        number = topic.choose(key, named)
                        batch.moved.append(self._append_locked(topic, number, blob, sender))
                    self._finish_locked(batch, None)
                moved += first_batches

        self._notify(moved)
        return topic

    def _fail_waiting(self, name: str) -> None:
        """Fails the batches that have waited for a lookup of their topic, and were not moved to a new topic."""
        with self._lock:
            topic = self._topics.get(name)
            failed = [batch for batch in topic.first_batches() if batch.not_before == inf] if topic else []
            for batch in failed:
                assert batch.last
                self._finish_locked(batch, batch.last.error(batch.what))

        self._send()
        self._notify(failed)

    def _send(self) -> None:
        """Sends the first batch of each partition that has none in flight, in few frames."""
        connection = self.engine.connection
        now = monotonic()
        frames: list[tuple[bytes, list[Batch], list[Fields]]] = []  # The producer ID, the batches, and their fields.
        with self._lock:
            self._send_scheduled = False
            if not connection:
                if self._busy:
                    self.engine.dial()
                return

            room = 0  # Bytes left in the last frame. The first batch finds no room, and so starts a frame.
            for partition in self._busy:
                batch = partition.batches[0]
                topic = partition.topic
                if batch.in_flight or batch.not_before > now:
                    continue

                # Start a new epoch at the first use, after a failed batch, and after a change of the producer ID. A
                # retry keeps its numbers, so that the broker can recognise a duplicate.
                if not batch.numbered and partition.producer != self.id:
                    partition.producer = self.id
                    partition.epoch = next(self._epochs)
                    partition.sequence = 0
                batch.open = False
                batch.numbered = True
                batch.in_flight = True

                # Records without a key fill one batch, and move to the next partition when that batch is sent.
                if topic.keyless_counter % topic.count == partition.number:
                    topic.keyless_counter += 1

                # A frame has one producer ID and at most 1,024 batches. 512 bytes are reserved for the other fields of
                # each batch, and as many for those of the frame.
                room -= batch.size + 512
                if room < 0 or frames[-1][0] != partition.producer or len(frames[-1][1]) == 1024:
                    frames.append((partition.producer, [], []))
                    room = min(self.engine.frame_bytes, 2 * _BATCH_BYTES) - batch.size - 1024

                acked = partition.sequence  # No earlier batch of this partition will be repeated.
                place = [topic.name, partition.number, topic.incarnation]
                numbers = [partition.epoch, partition.sequence, acked]
                _, batches, fields = frames[-1]
                batches.append(batch)
                fields.append([*place, *numbers, False, 0, len(batch.records), b"".join(batch.records)])

        for producer, batches, fields in frames:
            # Without the lock, the program can publish further records meanwhile.
            if self.engine.config.compression:
                for batch, batch_fields in zip(batches, fields, strict=True):
                    batch_fields[-1] = batch.partition.topic.compressor.compress(batch_fields[-1])
            connection.request(wire.PUBLISH, [producer, False, fields], partial(self._on_answer, batches))

    def _on_answer(self, batches: list[Batch], answer: Answer) -> None:
        # An ERROR or a lost connection applies to all batches. PUBLISHED has a result for each.
        results: list[Answer] = [answer] * len(batches)
        if isinstance(answer, list):
            results, errors = answer[1:3]
            for error in errors:
                batch_index = error[7]
                results[batch_index] = Failure.of(error)

        with self._lock:
            for batch, result in zip(batches, results, strict=True):
                batch.in_flight = False
                if not batch.done:  # It may have timed out meanwhile.
                    self._on_result_locked(batch, result)

        self._send()
        self._notify(batches)

    def _on_result_locked(self, batch: Batch, result: Answer) -> None:
        """Finishes a batch, or prepares its next attempt. See "Producers" in PROTOCOL.md.

        A batch that may already be in the log is never renumbered or moved, because that could store it twice.
        """
        partition = batch.partition
        if isinstance(result, list):
            _, offset, time_ms, duplicate = result[:4]
            if duplicate and not batch.uncertain:
                # No earlier attempt was stored, so a copy of this process has used these numbers for other records.
                self.id = os.urandom(16)
                self._finish_locked(batch, shared_producer_error(batch.what))
                return

            batch.offset = offset
            batch.time_ms = time_ms
            partition.sequence += len(batch.records)
            self._finish_locked(batch, None)
        elif result is None:
            # The connection was lost. The batch is sent again over the next one.
            batch.uncertain = True
        elif result.unknown or result.retry:
            batch.uncertain |= result.unknown
            self._retry_locked(batch, result)
        elif result.code in ("sequence", "fenced") and not batch.uncertain:
            # The broker has forgotten the producer ID, or a copy of this process uses it.
            if partition.producer == self.id:
                self.id = os.urandom(16)
            batch.numbered = False
            self._retry_locked(batch, result)
        elif result.code in ("invalid", "too_large") and len(batch.records) > 1:
            self._isolate_locked(batch, result)
        elif result.code in ("recreated", "not_found") and not batch.uncertain:
            # The batch waits for the lookup, which either moves its records to a new topic or fails them.
            batch.last = result
            batch.not_before = inf
            partition.topic.stale = True
            self._refresh(partition.topic.name)
        else:
            self._finish_locked(batch, result.error(batch.what, batch.uncertain))

    def _retry_locked(self, batch: Batch, failure: Failure) -> None:
        wait = retry_pause(batch.failures, failure)
        batch.last = failure
        batch.failures = batch.failures + 1
        batch.not_before = monotonic() + wait
        self.engine.loop.call_later(wait + 0.001, self._send)

    def _isolate_locked(self, batch: Batch, failure: Failure) -> None:
        """Keeps the bad records of a refused batch from failing the others, which may belong to other callers."""
        count = len(batch.records)

        # A list that names no record of this batch would have it sent again unchanged, without a pause.
        if failure.refused and any(map(failure.reason_for, range(count))):
            by_reason: dict[Failure | None, list[int]] = {}
            for position in range(count):
                by_reason.setdefault(failure.reason_for(position), []).append(position)

            others = by_reason.pop(None, None)
            pieces = [(positions, reason) for reason, positions in by_reason.items()]
            if others:
                pieces.append((others, None))
            self._split_locked(batch, pieces)
        else:
            self._finish_locked(batch, failure.error(batch.what, batch.uncertain))

    def _split_locked(self, batch: Batch, pieces: Sequence[tuple[Sequence[int], Failure | None]]) -> None:
        """Replaces a batch by pieces, each with the positions of its records. Those with a failure must come first."""
        partition = batch.partition
        producer = partition.producer
        moved: dict[int, Receipt] = {}

        partition.batches.popleft()
        for positions, _ in reversed(pieces):
            piece = Batch(partition, batch.deadline)
            piece.records = [batch.records[position] for position in positions]
            piece.senders = [batch.senders[position] for position in positions]
            piece.open = False
            piece.size = sum(map(len, piece.records)) + len(positions) * _RECORD_OVERHEAD
            partition.batches.appendleft(piece)
            for index, position in enumerate(positions):
                moved[position] = Receipt(self, piece, index)

        for _, failure in pieces:
            if failure:
                self._finish_locked(partition.batches[0], failure.error(batch.what, batch.uncertain))
            elif batch.uncertain:
                # The rest keeps the batch's numbers, so the broker takes it only if no earlier attempt was stored.
                rest = partition.batches[0]
                rest.numbered = True
                rest.uncertain = True
                partition.producer = producer

        batch.moved = [moved[position] for position in range(len(batch.records))]
        batch.records = []
        batch.senders = []
        batch.done = True

    def _finish_locked(self, batch: Batch, error: WaxwingError | None) -> None:
        """Gives a batch its outcome and removes it from the buffer. It must be the first batch of its partition."""
        partition = batch.partition
        partition.batches.popleft()
        if not partition.batches:
            del self._busy[partition]

        if error:
            # The next batch starts a new epoch. It cannot know its sequence if this batch may have been stored.
            partition.producer = b""
            if sent := [index for index, sender in enumerate(batch.senders) if sender]:
                batch.unread = dict.fromkeys(sent, self._unread.add(error, len(sent)))
            if any(map(_is_worth_a_line, batch.records, batch.senders, strict=False)):
                log.error(f"%d {_FAILED}: %s", len(batch.records), error)

        self._size -= batch.size

        # `done` is set last, because receipts read these fields without the lock.
        batch.error = error
        batch.records = []
        batch.senders = []
        batch.done = True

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
        """Fails the batches whose deadline has passed."""
        failed = []
        with self._lock:
            for partition in list(self._busy):
                while partition.batches and (batch := partition.batches[0]).deadline <= now:
                    self._finish_locked(
                        batch, self.engine.give_up(batch.what, batch.uncertain or batch.in_flight, batch.last)
                    )
                    failed.append(batch)

        if failed:
            self._send()
            self._notify(failed)

    def _tick(self) -> None:
        now = monotonic()
        if now > self.engine.throttled_until:
            self._expire(now)

        with self._lock:
            for topic in [t for t in self._topics.values() if now - t.resolved > _TOPIC_SECONDS]:
                if topic.first_batches() or topic.name in self.kept:
                    topic.resolved = now
                    self._refresh(topic.name)
                elif now - topic.used > _TOPIC_SECONDS and self.engine.connection:
                    # Without the topic, `send` must wait for the broker, and cannot buffer its records in an outage.
                    del self._topics[topic.name]

    async def drain(self) -> None:
        """Waits for the outcome of the records that are queued now."""
        with self._lock:
            batches = [batch for partition in self._busy for batch in partition.batches]
        for batch in batches:
            await self.room.wait(batch.has_outcomes)

    def mark_read(self, batch: Batch, index: int) -> None:
        """Notes that the program is getting the failure of a record, so that `close` need not raise it."""
        if self.engine.pid == os.getpid():  # A fork may have copied the lock while it was held.
            self.with_lock(self._mark_read_locked, batch, index)

    def _mark_read_locked(self, batch: Batch, index: int) -> None:
        if tally := batch.unread.pop(index, None):
            self._unread.mark_read(tally)

    def raise_unread(self) -> None:
        """Raises one error for the failures of `send` that the program has not read, if there are any."""
        error, count = self.with_lock(self._unread.take)
        if error:
            error = copy_of(error)
            error.add_note(f"Records that have failed, and whose errors the program has not read: {count}")
            raise error


def _is_worth_a_line(record: bytes, sender: Sender | None) -> bool:
    """Whether to log a failed record. Not if it is a line of the client's log, or each line would cause another.

    Behind a QueueHandler, a thread of the program sends the line, so only its text gives it away.
    """
    return sender == "program" and _FAILED.encode() not in record


def copy_of(error: WaxwingError) -> WaxwingError:
    """Each caller raises an error of its own, because raising adds the caller's frames to it."""
    return type(error)(str(error), error.code, error.retryable)

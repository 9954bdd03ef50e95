"""Writes that are a request of their own: atomic, with an expected offset or an idempotency key, or delayed."""

import asyncio
import json
import os
import secrets
import struct
import zlib
from collections.abc import Callable, Coroutine, Sequence
from datetime import datetime
from typing import Any, NamedTuple, Self

import msgpack

from . import _wire as wire
from ._producer import Producer, Topic
from ._wire import Fields
from .errors import RejectedError, shared_producer_error
from .records import Ack, Duration, Record, Scheduled, fields_of, time_of

_STALE = "recreated", "not_found"  # After these errors, the client's view of a topic may be out of date.


class Packed(NamedTuple):
    """A record that the caller can no longer change."""

    topic: str
    key: bytes | None
    blob: bytes
    partition: int | None
    expect: int | None
    hashed: bytes
    """What the digest of an idempotency key covers: the blob, but with a tracer not its trace headers."""

    @classmethod
    def of(cls, topic: str, fields: Fields, partition: int | None = None, expect: int | None = None) -> Self:
        blob = msgpack.packb(fields)
        return cls(topic, fields[0], blob, partition, expect, hashed=blob)

    @classmethod
    def of_record(cls, r: Record) -> Self:
        return cls.of(r.topic, fields_of(r.body, r.key, r.headers, r.ttl, r.event_time), r.partition, r.expect_offset)

    @property
    def named_partition(self) -> int:
        return -1 if self.partition is None else self.partition


def _key_of(label: str, idempotency_key: str) -> bytes:
    """See "Idempotency keys" in PROTOCOL.md."""
    if not 0 < len(key := idempotency_key.encode()) <= 255:
        raise ValueError("an idempotency key has 1 to 255 bytes")
    return wire.digest(label, key)


def _retry_if_topic_stale[**P, T](write: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
    """Tries once more if the client's knowledge of a topic may have been out of date."""

    async def twice(*arguments: P.args, **keywords: P.kwargs) -> T:
        try:
            return await write(*arguments, **keywords)
        except RejectedError as error:
            if error.code not in _STALE:
                raise
        return await write(*arguments, **keywords)

    return twice


class Singles:
    """Sends the writes that cannot share a batch with other records."""

    def __init__(self, producer: Producer) -> None:
        self._producer = producer
        self._engine = producer.engine
        self._idle: list[tuple[bytes, int]] = []  # Producer IDs with their last epoch. Each has one request at a time.
        self._slots = asyncio.Semaphore(64)
        self._calls = 0

    async def drain(self) -> None:
        await self._producer.room.wait(lambda: not self._calls)

    async def _topic(self, record: Packed, deadline: float) -> Topic:
        topic = await self._producer.topic(record.topic, deadline)
        Producer.check_size(f"publish to {record.topic}", len(record.blob), self._engine.record_bytes)
        return topic

    async def _call(
        self, what: str, kind: int, fields: Fields, topics: Sequence[Topic], deadline: float
    ) -> tuple[Fields, bool]:
        self._calls += 1
        try:
            return await self._engine.call(what, kind, fields, deadline, write=True)
        except RejectedError as error:
            if error.code in _STALE:
                for topic in topics:
                    topic.stale = True
            raise
        finally:
            self._calls -= 1
            self._producer.room.notify()

    async def _numbered(
        self, kind: int, build: Callable[[bytes, int], Fields], topics: Sequence[Topic], deadline: float, keyed: bool
    ) -> tuple[Fields, bool]:
        """Borrows a producer ID, and sends a request as the only one of a new epoch, so its sequences begin at 0.

        Also returns whether an earlier call with the same idempotency key has already stored the record.
        """
        what = "publish to " + ", ".join(topic.name for topic in topics)
        async with self._slots:
            producer, epoch = self._idle.pop() if self._idle else (os.urandom(16), 0)
            # With a key, a duplicate is a success. A copy of this process must therefore not choose the same epoch.
            epoch += 1 + (secrets.randbits(24) if keyed else 0)

            try:
                answer, uncertain = await self._call(what, kind, build(producer, epoch), topics, deadline)
            except RejectedError as error:
                if error.code in ("sequence", "fenced"):
                    raise shared_producer_error(what) from error
                self._idle.append((producer, epoch))
                raise

            # Without a retry or a key, a duplicate means that a copy of this process has used the same numbers.
            duplicate = answer[2] if kind == wire.SCHEDULE else answer[1][0][3]
            if duplicate and not uncertain and not keyed:
                raise shared_producer_error(what)
            if epoch < 2**52:  # Drop the ID well before its epoch exceeds 2^53-1.
                self._idle.append((producer, epoch))
            return answer, duplicate and not uncertain

    @_retry_if_topic_stale
    async def atomic(self, records: Sequence[Packed]) -> list[Ack]:
        """Stores all records or none, and returns their acks in the order of `records`."""
        if not records:
            return []

        deadline = self._engine.deadline()
        topics = {record.topic: await self._topic(record, deadline) for record in records}

        # Make one batch for each partition. `places` remembers each record's batch, and its index there.
        batches: dict[tuple[str, int], list[bytes]] = {}
        expects: dict[tuple[str, int], int] = {}
        places = []
        for record in records:
            topic = topics[record.topic]
            any_partition = record.key is None and record.partition is None
            if record.expect is not None and any_partition and topic.count > 1:
                raise ValueError(f"{topic.name} has several partitions, so expect_offset needs a key or a partition")

            place = topic.name, topic.choose(record.key, record.partition)
            blobs = batches.setdefault(place, [])
            if record.expect is not None:
                # The protocol has one expected offset for a batch: that of its first record.
                first = record.expect - len(blobs)
                if expects.setdefault(place, first) != first:
                    raise ValueError(f"the expected offsets in {topic.name} are not consecutive")

            places.append((place, len(blobs)))
            blobs.append(record.blob)

        size = sum(len(record.blob) for record in records)
        Producer.check_size("publish atomically", size, max(self._engine.record_bytes, 1 << 20))
        if len(batches) > 128:
            raise ValueError(f"an atomic batch may have 128 partitions, not {len(batches)}")

        for topic in topics.values():
            topic.keyless_counter += 1

        def build(producer: bytes, epoch: int) -> Fields:
            parts = []
            for place, blobs in batches.items():
                name, partition = place
                numbers = [topics[name].incarnation, epoch, 0, 0]
                expectation = [place in expects, expects.get(place, 0)]
                parts.append([name, partition, *numbers, *expectation, len(blobs), b"".join(blobs)])
            return [producer, True, parts]

        answer, _ = await self._numbered(wire.PUBLISH, build, list(topics.values()), deadline, False)
        stored = dict(zip(batches, answer[1], strict=True))

        acks = []
        for place, index in places:
            _, first_offset, time_ms = stored[place][:3]
            acks.append(Ack(*place, first_offset + index, time_of(time_ms)))
        return acks

    @_retry_if_topic_stale
    async def one(self, record: Packed, idempotency_key: str | None) -> Ack:
        """Publishes a record with an expected offset or an idempotency key.

        Key, digest, partition and memo follow "Idempotency keys" in PROTOCOL.md, so a repeat may come from any client.
        """
        if idempotency_key is None:
            return (await self.atomic([record]))[0]
        if record.expect is not None:
            raise ValueError("use either expect_offset or idempotency_key; each of them prevents a second record")

        # Retries end after five minutes. The broker forgets a key after ten, and would then store the record again.
        key = _key_of("1", idempotency_key)
        deadline = self._engine.deadline(min(self._engine.config.timeout, 300))
        topic = await self._topic(record, deadline)
        key_hash = int.from_bytes(key[:4]) if record.key is None else wire.key_hash(record.key)
        number = key_hash % topic.count if record.partition is None else topic.choose(None, record.partition)

        digest = wire.digest(f"{topic.name} {record.named_partition}", record.hashed)
        memo = topic.count << 32 | zlib.crc32(struct.pack(">II", number, 1))  # As the HTTPS API writes it.
        fields = [topic.name, topic.incarnation, key, digest, memo, [[number, 1, record.blob]]]

        answer, uncertain = await self._call(f"publish to {topic.name}", wire.PLAIN_PUBLISH, fields, [topic], deadline)
        _, duplicate, time_ms, memo, offsets = answer[:5]

        # The topic may have grown since the first call. The memo has the number of partitions at that time.
        if record.partition is None:
            number = key_hash % max(memo >> 32, 1)
        return Ack(topic.name, number, offsets[0], time_of(time_ms), duplicate and not uncertain)

    @_retry_if_topic_stale
    async def schedule(self, record: Packed, when: Duration | datetime, idempotency_key: str | None) -> Scheduled:
        due = max(wire.unix_ms(when), 1) if isinstance(when, datetime) else 0
        delay = 0 if isinstance(when, datetime) else wire.milliseconds("when", when)

        key = digest = bytes(16)
        if idempotency_key is not None:
            label = f"{json.dumps(record.topic)} due {due} {delay} in {record.named_partition}"
            key = _key_of("0", idempotency_key)
            digest = wire.digest(label, record.hashed)

        deadline = self._engine.deadline()
        topic = await self._topic(record, deadline)
        routing_key = key if record.key is None and idempotency_key else record.key
        place = [topic.name, topic.choose(routing_key, record.partition), topic.incarnation]
        topic.keyless_counter += 1

        def build(producer: bytes, epoch: int) -> Fields:
            return [*place, due, delay, producer, epoch, 0, key, digest, record.blob]

        answer, duplicate = await self._numbered(wire.SCHEDULE, build, [topic], deadline, idempotency_key is not None)
        record_id, due_ms = answer[:2]
        return Scheduled(topic.name, record_id, time_of(due_ms) if due_ms else None, duplicate)

"""Writes that are a request of their own: atomic, with an expected offset or an idempotency key, or delayed."""

import asyncio
import json
import os
import secrets
import struct
import zlib
from collections.abc import Callable, Coroutine, Sequence
from datetime import datetime
from typing import Any, NamedTuple, ParamSpec, Self, TypeVar

import msgpack

from . import _wire as wire
from ._producer import Producer, Topic
from ._wire import Fields
from .errors import RejectedError, copied
from .records import Ack, Duration, Record, Scheduled, fields_of, time_of

P = ParamSpec("P")
T = TypeVar("T")

_STALE = "recreated", "not_found"


class Packed(NamedTuple):
    """A record that the caller can no longer change."""

    topic: str
    key: bytes | None
    blob: bytes
    partition: int | None
    expect: int | None

    @classmethod
    def of(cls, topic: str, fields: Fields, partition: int | None = None, expect: int | None = None) -> Self:
        return cls(topic, fields[0], msgpack.packb(fields), partition, expect)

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


def _follows_topics(write: Callable[P, Coroutine[Any, Any, T]]) -> Callable[P, Coroutine[Any, Any, T]]:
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
    def __init__(self, producer: Producer) -> None:
        self._producer, self._engine = producer, producer.engine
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
        """Sends a request as the only one of a new epoch. Also returns whether an earlier call has done the same."""
        what = "publish to " + ", ".join(topic.name for topic in topics)
        async with self._slots:
            producer, epoch = self._idle.pop() if self._idle else (os.urandom(16), 0)
            # With a key, a duplicate is a success. A copy of this process must therefore not choose the same epoch.
            epoch += 1 + (secrets.randbits(24) if keyed else 0)
            try:
                answer, doubt = await self._call(what, kind, build(producer, epoch), topics, deadline)
            except RejectedError as error:
                if error.code in ("sequence", "fenced"):
                    raise copied(what) from error
                self._idle.append((producer, epoch))
                raise
            duplicate = answer[2] if kind == wire.SCHEDULE else answer[1][0][3]
            if duplicate and not doubt and not keyed:
                raise copied(what)
            if epoch < 2**52:
                self._idle.append((producer, epoch))
            return answer, duplicate and not doubt

    @_follows_topics
    async def atomic(self, records: Sequence[Packed]) -> list[Ack]:
        if not records:
            return []
        deadline = self._engine.deadline()
        topics = {record.topic: await self._topic(record, deadline) for record in records}
        batches: dict[tuple[str, int], list[bytes]] = {}
        expects: dict[tuple[str, int], int] = {}
        places = []
        for record in records:
            topic = topics[record.topic]
            if record.expect is not None and record.key is None and record.partition is None and topic.count > 1:
                raise ValueError(f"{topic.name} has several partitions, so expect_offset needs a key or a partition")
            place = topic.name, topic.choose(record.key, record.partition)
            blobs = batches.setdefault(place, [])
            if record.expect is not None:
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
            topic.keyless += 1

        def build(producer: bytes, epoch: int) -> Fields:
            parts = [
                [*at, topics[at[0]].incarnation, epoch, 0, 0, at in expects, expects.get(at, 0), len(b), b"".join(b)]
                for at, b in batches.items()
            ]
            return [producer, True, parts]

        answer, _ = await self._numbered(wire.PUBLISH, build, list(topics.values()), deadline, False)
        stored = dict(zip(batches, answer[1], strict=True))
        return [Ack(*place, stored[place][1] + index, time_of(stored[place][2])) for place, index in places]

    @_follows_topics
    async def one(self, record: Packed, idempotency_key: str | None) -> Ack:
        if idempotency_key is None:
            return (await self.atomic([record]))[0]
        if record.expect is not None:
            raise ValueError("use either expect_offset or idempotency_key; each of them prevents a second record")
        key, deadline = _key_of("1", idempotency_key), self._engine.deadline(min(self._engine.config.timeout, 300))
        topic = await self._topic(record, deadline)
        spread = int.from_bytes(key[:4]) if record.key is None else wire.key_hash(record.key)
        number = spread % topic.count if record.partition is None else topic.choose(None, record.partition)
        digest = wire.digest(f"{topic.name} {record.named_partition}", record.blob)
        memo = topic.count << 32 | zlib.crc32(struct.pack(">II", number, 1))  # As the HTTPS API writes it.
        fields = [topic.name, topic.incarnation, key, digest, memo, [[number, 1, record.blob]]]
        answer, doubt = await self._call(f"publish to {topic.name}", wire.PLAIN_PUBLISH, fields, [topic], deadline)
        _, duplicate, time_ms, memo, offsets = answer[:5]
        if record.partition is None:  # The topic may have grown since the first call.
            number = spread % max(memo >> 32, 1)
        return Ack(topic.name, number, offsets[0], time_of(time_ms), duplicate and not doubt)

    @_follows_topics
    async def schedule(self, record: Packed, when: Duration | datetime, idempotency_key: str | None) -> Scheduled:
        due = max(wire.unix_ms(when), 1) if isinstance(when, datetime) else 0
        delay = 0 if isinstance(when, datetime) else wire.milliseconds("when", when)
        key = digest = bytes(16)
        if idempotency_key is not None:
            label = f"{json.dumps(record.topic)} due {due} {delay} in {record.named_partition}"
            key, digest = _key_of("0", idempotency_key), wire.digest(label, record.blob)
        deadline = self._engine.deadline()
        topic = await self._topic(record, deadline)
        spread = key if record.key is None and idempotency_key else record.key
        place = [topic.name, topic.choose(spread, record.partition), topic.incarnation]
        topic.keyless += 1

        def build(producer: bytes, epoch: int) -> Fields:
            return [*place, due, delay, producer, epoch, 0, key, digest, record.blob]

        answer, duplicate = await self._numbered(wire.SCHEDULE, build, [topic], deadline, idempotency_key is not None)
        return Scheduled(topic.name, answer[0], time_of(answer[1]) if answer[1] else None, duplicate)

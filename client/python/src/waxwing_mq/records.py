"""The types that programs publish and receive."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, NamedTuple

from . import _wire as wire

Data = bytes | bytearray | memoryview | str | None
"""Text is sent as UTF-8. None differs from empty: no key, or a tombstone."""
Headers = Mapping[str, Data] | Iterable[tuple[str, Data]]
Duration = float | timedelta
"""A number is seconds."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def time_of(ms: int) -> datetime:
    try:
        return _EPOCH + timedelta(milliseconds=ms)
    except OverflowError:  # A publisher may choose any event time, and must not make its readers fail.
        return (datetime.max if ms > 0 else datetime.min).replace(tzinfo=UTC)


def _bytes(data: Data) -> bytes | None:
    if isinstance(data, str):
        return data.encode()
    if data is None or isinstance(data, bytes):
        return data
    if isinstance(data, bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"a body, key or header must be bytes, str or None, not {type(data).__name__}; try json.dumps")


def fields_of(
    body: Data, key: Data, headers: Headers | None, ttl: Duration | None = None, event_time: datetime | None = None
) -> wire.Fields:
    """Returns a record as it is on the wire: key, headers, body, time to live, and optionally the event time."""
    record: wire.Fields = [
        key if key is None else _bytes(key),
        None,
        body if type(body) is bytes else _bytes(body),
        None,
    ]
    if headers:
        flat: wire.Fields = []
        for name, value in headers.items() if isinstance(headers, Mapping) else headers:
            if not isinstance(name, str) or name[:8].lower() == "waxwing-":
                raise ValueError(f"header {name!r}: a name must be a str that does not begin with 'waxwing-'")
            flat += name, _bytes(value)
        record[1] = flat or None

    if ttl is not None:
        record[3] = wire.milliseconds("ttl", ttl, zero=False)
    if event_time is not None:
        if not isinstance(event_time, datetime):
            raise TypeError(f"event_time must be a datetime, not {type(event_time).__name__}")
        record.append(wire.unix_ms(event_time))
    return record


@dataclass(frozen=True, slots=True)
class Record:
    """One record of `publish_atomic`."""

    topic: str
    body: Data
    _: KW_ONLY
    key: Data = None
    headers: Headers | None = None
    ttl: Duration | None = None
    event_time: datetime | None = None
    partition: int | None = None
    expect_offset: int | None = None


@dataclass(frozen=True, slots=True)
class Response:
    """A responder returns it to send headers or a key with the body."""

    body: Data
    _: KW_ONLY
    key: Data = None
    headers: Headers | None = None


class Ack(NamedTuple):
    """The record is on the disks of a majority. `duplicate`: an earlier call with its idempotency key has stored it."""

    topic: str
    partition: int
    offset: int
    time: datetime
    duplicate: bool = False


class Scheduled(NamedTuple):
    """The record waits in the broker. `due` is None for a duplicate that was already published."""

    topic: str
    id: int
    due: datetime | None
    duplicate: bool


@dataclass(frozen=True)
class ScheduledRecord:
    """A record that waits in the broker, as `list_scheduled` shows it."""

    id: int
    topic: str
    partition: int
    due: datetime
    created: datetime
    publisher: str
    held: str
    """Why it was not published when it was due, or else empty."""


class Cursor(NamedTuple):
    """A position from which a subscription can continue."""

    topic: str
    partition: int
    incarnation: int
    offset: int


class Origin(NamedTuple):
    """Where a dead letter comes from. For a scheduled or a restored record, `topic` is its own topic.

    If `reason` begins with "restored", the origin is only the word of the record's publisher, who has restored it.
    """

    topic: str
    partition: int
    offset: int
    time: datetime
    publisher: str
    reason: str
    attempts: int


class Notice(NamedTuple):
    """A subscription misses records."""

    kind: Literal["gap", "recreated", "denied", "limited"]
    topic: str
    text: str


@dataclass(frozen=True)
class Last:
    """Starts at the last records of each partition."""

    records: int


Start = Literal["latest", "earliest"] | int | datetime | timedelta | Last
"""An int is an offset, and needs exactly one partition. A timedelta is how long ago."""


def start_of(start: Start) -> tuple[int, int]:
    match start:
        case "latest":
            return wire.START_LATEST, 0
        case "earliest":
            return wire.START_EARLIEST, 0
        case int():
            return wire.START_OFFSET, start
        case datetime():
            return wire.START_TIME, wire.unix_ms(start)
        case Last():
            return wire.START_TAIL, start.records
        case timedelta():
            return wire.START_AGO, wire.milliseconds("start", start)
    raise ValueError(f'start {start!r}: use "latest", "earliest", an offset, a datetime, a timedelta or Last(n)')


class Content:
    """Key, headers and body."""

    __slots__ = ("_record",)
    _record: tuple[bytes | None, wire.Fields | None, bytes | None, int | None, *tuple[int | None, ...]]

    @property
    def key(self) -> bytes | None:
        return self._record[0]

    @property
    def body(self) -> bytes | None:
        """None is a tombstone."""
        return self._record[2]

    @property
    def headers(self) -> list[tuple[str, bytes | None]]:
        flat = self._record[1] or []
        return list(zip(flat[::2], flat[1::2], strict=True))

    @property
    def event_time(self) -> datetime | None:
        """The time that the publisher has set. One outside the years 1 to 9999 becomes the nearest `datetime`."""
        ms = next(iter(self._record[4:]), None)
        return None if ms is None else time_of(ms)

    def header(self, name: str) -> bytes | None:
        """The value of the first header with this name."""
        return next((value for found, value in self.headers if found == name), None)

    def text(self) -> str:
        return (self.body or b"").decode()

    def json(self) -> Any:
        return json.loads(self.body or b"")


class Message(Content):
    """A stored record. The records of a run share everything but their content and offset."""

    __slots__ = ("_run", "offset")

    def __init__(self, run: Any, offset: int, record: Any) -> None:
        # The fields of Run in PROTOCOL.md.
        self._run: tuple[str, int, int, int, int, int, int, int, str, bytes, int, list[wire.Fields]] = run
        self.offset = offset
        self._record = record

    @property
    def topic(self) -> str:
        return self._run[0]

    @property
    def partition(self) -> int:
        return self._run[1]

    @property
    def time(self) -> datetime:
        """When the broker appended it."""
        return time_of(self._run[7])

    @property
    def publisher(self) -> str:
        """The identity that published it, verified by the broker."""
        return self._run[8]

    @property
    def publisher_spki(self) -> bytes:
        """The SHA-256 of the publisher's public key."""
        return self._run[9]

    @property
    def origin(self) -> Origin | None:
        origins = self._run[11]
        if not origins:
            return None

        topic, partition, offset, time_ms, publisher, _, reason, attempts = origins[0][:8]
        return Origin(topic, partition, offset, time_of(time_ms), publisher, reason, attempts)

    @property
    def cursor(self) -> Cursor:
        """The position after this record."""
        return Cursor(*self._run[:3], self.offset + 1)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.topic}/{self.partition}@{self.offset}>"


class Delivery(Message):
    """A record that a member of a group holds."""

    _lease_lost = False
    _is_interrupted = False  # The handler has learned of the loss, so its return does not show that the work is done.

    @property
    def lease_lost(self) -> bool:
        """Another member may get the record. An async handler is then canceled; a blocking one should look here.

        Once a handler has seen True, returning no longer acknowledges the record.
        """
        self._is_interrupted = self._lease_lost
        return self._is_interrupted

    @property
    def attempt(self) -> int:
        """The number of this delivery, from 1. Postponed deliveries do not count."""
        return self._run[6] - self.postponed

    @property
    def postponed(self) -> int:
        """How often the record was postponed."""
        run: tuple[Any, ...] = self._run
        return int(run[wire.RUN_POSTPONED]) if len(run) > wire.RUN_POSTPONED else 0  # The broker omits a 0.


class DeadRecord(Content):
    """A record that a group does not get any more. Its topic, partition and offset say where the group has read it.

    It has no key, headers and body if it was listed without `bodies`, or if compaction has removed it.
    """

    def __init__(self, info: dict[str, Any]) -> None:
        self.topic: str = info.get("topic", "")
        self.partition: int = info.get("partition", 0)
        self.offset: int = info.get("offset", 0)
        self.attempts: int = info.get("attempts", 0)
        self.reason: str = info.get("reason", "")
        self.died: datetime = info.get("died", _EPOCH)
        self.time: datetime | None = info.get("time")
        """When the broker appended it. None if compaction has removed it."""
        self.publisher: str = info.get("publisher", "")
        self.dead_letter: str = info.get("dead_letter", "")
        """The topic of its dead letter. Empty if the record is parked."""
        self.gone: bool = info.get("gone", False)
        """It cannot be replayed: it is not in its topic any more, or the group has left the topic."""

        blob = info.get("record")
        record: Any = wire.records_of(blob, 1)[0] if blob else fields_of(None, None, None)
        self._record = record
        self._item: dict[str, int] = info.get("item", {})

    def __repr__(self) -> str:
        return f"<DeadRecord {self.topic}/{self.partition}@{self.offset}>"


class Request(Content):
    """A request, as a responder gets it. `publisher` is the verified identity of the caller."""

    def __init__(self, topic: str, publisher: str, record: Any) -> None:
        self.topic = topic
        self.publisher = publisher
        self._record = record


class Reply(Content):
    """The reply to a request. `responder` is the verified identity that responded."""

    def __init__(self, responder: str, record: Any) -> None:
        self.responder = responder
        self._record = record

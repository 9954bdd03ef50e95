"""The numbers and encodings of PROTOCOL.md."""

import hashlib
import struct
from datetime import datetime, timedelta
from typing import Any, Final

import msgpack

from ._compression import decompress

HELLO, WELCOME, REFUSED, ERROR, EVENT, PING, PONG = range(1, 8)
PUBLISH = 16
SCHEDULE = 20
SCHEDULE_LIST = 22
SUBSCRIBE = 24
CREDIT = 27
UNSUBSCRIBE = 28
SCHEDULE_CANCEL = 29
RECORDS = 30
TOPIC_PURGE = 31
TOPIC_CREATE = 32
TOPIC_GET = 33
TOPIC_LIST = 34
TOPIC_ALTER = 35
TOPIC_DELETE = 36
GROUP_CREATE = 40
GROUP_GET = 41
GROUP_LIST = 42
GROUP_PAUSE = 43
GROUP_DELETE = 44
GROUP_ALTER = 47
RESPOND = 59
REQUEST = 60
CALL = 62
ANSWER = 63
DEMAND = 87
CONSUME = 88
LEASED = 89
SETTLE = 90
DEAD_LIST = 92
DEAD_SETTLE = 94
FENCE = 149
MEMBERS = 163
TOPIC_RESOLVE = 184
PLAIN_PUBLISH = 206

# Types of EVENT.
CLOSING = 2
SUB_CLOSED = 4
GAP = 5
RECREATED = 6
ASSIGNED = 8
DENIED = 9
LIMITED = 10
THROTTLED = 11
RECALL = 12
EXTENDED = 13

# Values of the field `start` in SUBSCRIBE and GROUP_CREATE.
START_LATEST, START_EARLIEST, START_OFFSET, START_TIME, START_TAIL, START_AGO = range(6)

# Indexes of fields in a Run, which holds consecutive records of RECORDS or LEASED.
RUN_PARTITION_ID: Final = 3
RUN_OFFSET: Final = 4
RUN_COUNT: Final = 5
RUN_ATTEMPT: Final = 6
RUN_RECORDS: Final = 12
RUN_POSTPONED: Final = 13

LINEARIZABLE = 2**53 - 1  # As the field `after`, it asks for an answer that shows every acknowledged change.
FRAME_BYTES_MAX = 17 << 20
DELAY_SECONDS_MAX = 365 * 86_400  # Of a retry or a postponement.

Fields = list[Any]


def seconds(name: str, duration: float | timedelta, zero: bool = False) -> float:
    """Checks a caller's duration, and returns it in seconds, capped at a century. `zero` allows a duration of 0."""
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(value, int | float) or not (value >= 0 if zero else value > 0):
        raise ValueError(f"{name} is {duration!r}; give seconds or a timedelta, {'from' if zero else 'above'} 0")
    return min(value, 100 * 365 * 86_400)


def milliseconds(name: str, duration: float | timedelta, zero: bool = True) -> int:
    """Like `seconds`, in whole milliseconds. It never rounds down to 0, because 0 often means "no limit"."""
    value = seconds(name, duration, zero)
    return max(round(value * 1000), int(value > 0))


def unix_ms(time: datetime) -> int:
    return round(time.timestamp() * 1000)


def records_of(blob: bytes, count: int) -> list[Fields]:
    """Decodes consecutive records in one call, by putting the header of a msgpack array before them."""
    records: list[Fields] = msgpack.unpackb(b"\xdd" + count.to_bytes(4) + decompress(blob))
    return records


def truncate(text: str, size: int) -> str:
    """Shortens a text to at most `size` bytes of valid UTF-8."""
    return text[:size].encode(errors="replace")[:size].decode(errors="ignore")


def shorten_reason(reason: str) -> str:
    """Cuts the middle out of an error of more than 512 bytes. A traceback names the error in its last line."""
    encoded = reason.encode(errors="replace")
    if len(encoded) <= 512:
        return encoded.decode()
    return encoded[:128].decode(errors="ignore") + "…" + encoded[-381:].decode(errors="ignore")


def digest(label: str, content: bytes) -> bytes:
    """Hashes as the HTTPS API does, so that an idempotency key means the same there."""
    return hashlib.sha256(label.encode() + b"\n" + content).digest()[:16]


def key_hash(key: bytes) -> int:
    """Kafka's murmur2, without its sign bit."""
    m = 0x5BD1E995
    words = len(key) >> 2
    h = 0x9747B28C ^ len(key)
    for k in struct.unpack_from(f"<{words}I", key):
        k = k * m & 0xFFFFFFFF
        h = (h * m ^ (k ^ k >> 24) * m) & 0xFFFFFFFF

    if tail := key[words << 2 :]:
        h = (h ^ int.from_bytes(tail, "little")) * m & 0xFFFFFFFF
    h = (h ^ h >> 13) * m & 0xFFFFFFFF
    return (h ^ h >> 15) & 0x7FFFFFFF

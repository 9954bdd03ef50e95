"""The numbers and encodings of PROTOCOL.md."""

import hashlib
import struct
from datetime import datetime, timedelta
from typing import Any

import msgpack

HELLO, WELCOME, REFUSED, ERROR, EVENT, PING, PONG = range(1, 8)
PUBLISH, SCHEDULE, SUBSCRIBE, CREDIT, UNSUBSCRIBE, RECORDS = 16, 20, 24, 27, 28, 30
TOPIC_CREATE, TOPIC_GET, GROUP_CREATE, GROUP_GET = 32, 33, 40, 41
RESPOND, REQUEST, CALL, ANSWER = 59, 60, 62, 63
DEMAND, CONSUME, LEASED, SETTLE = 87, 88, 89, 90
FENCE, TOPIC_RESOLVE, PLAIN_PUBLISH = 149, 184, 206

# Types of EVENT.
CLOSING, SUB_CLOSED, GAP, RECREATED, ASSIGNED, DENIED, LIMITED, THROTTLED, RECALL = 2, 4, 5, 6, 8, 9, 10, 11, 12
EXTENDED = 13

LINEARIZABLE = 2**53 - 1
FRAME_BYTES_MAX = 17 << 20

Fields = list[Any]


def seconds(name: str, duration: float | timedelta, zero: bool = False) -> float:
    """Checks a duration of the caller. One beyond a century, such as infinity, is cut to that."""
    value = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(value, int | float) or not (value >= 0 if zero else value > 0):
        raise ValueError(f"{name} is {duration!r}; give seconds or a timedelta, {'from' if zero else 'above'} 0")
    return min(value, 100 * 365 * 86_400)


def milliseconds(name: str, duration: float | timedelta, zero: bool = True) -> int:
    """Only zero becomes zero, which often means "no limit"."""
    value = seconds(name, duration, zero)
    return max(round(value * 1000), int(value > 0))


def unix_ms(time: datetime) -> int:
    return round(time.timestamp() * 1000)


def records_of(blob: bytes, count: int) -> list[Fields]:
    """Decodes consecutive records in one call, as the array that they would be with a header."""
    records: list[Fields] = msgpack.unpackb(b"\xdd" + count.to_bytes(4) + blob)
    return records


def cut(text: str, size: int) -> str:
    return text[:size].encode(errors="replace")[:size].decode(errors="ignore")


def digest(label: str, content: bytes) -> bytes:
    """Hashes as the HTTPS API does, so that an idempotency key means the same there."""
    return hashlib.sha256(label.encode() + b"\n" + content).digest()[:16]


def key_hash(key: bytes) -> int:
    """Kafka's murmur2, without its sign bit."""
    m, words = 0x5BD1E995, len(key) >> 2
    h = 0x9747B28C ^ len(key)
    for k in struct.unpack_from(f"<{words}I", key):
        k = k * m & 0xFFFFFFFF
        h = (h * m ^ (k ^ k >> 24) * m) & 0xFFFFFFFF
    if tail := key[words << 2 :]:
        h = (h ^ int.from_bytes(tail, "little")) * m & 0xFFFFFFFF
    h = (h ^ h >> 13) * m & 0xFFFFFFFF
    return (h ^ h >> 15) & 0x7FFFFFFF

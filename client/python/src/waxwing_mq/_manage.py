"""Creating and describing topics and groups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, TypedDict

from . import _wire as wire
from ._config import checked
from ._engine import Engine
from .errors import ConflictError
from .records import Duration, Start, start_of

_DURATIONS = {"max_age", "min_age", "tombstone_age", "compact_within", "max_event_ahead", "local_age", "ack_wait"}


class TopicSettings(TypedDict, total=False):
    """As in 'waxwing topic create'. Limits of size are per partition."""

    partitions: int
    max_age: Duration
    max_bytes: int
    max_records: int
    max_message_bytes: int
    max_event_ahead: Duration
    append_time: bool
    queue: bool
    compact: bool
    min_age: Duration
    tombstone_age: Duration
    compact_within: Duration
    tiered: bool
    local_age: Duration


class GroupSettings(TypedDict, total=False):
    """As in 'waxwing group create'."""

    ack_wait: Duration
    max_deliver: int
    backoff: Sequence[Duration]
    max_in_flight: int
    order: Literal["none", "key"]
    dead_letter: str
    filter_headers: Mapping[str, bytes | str | None]


@dataclass(frozen=True)
class TopicInfo:
    name: str
    partitions: int
    records: int
    bytes: int
    offsets: dict[int, range]
    """The offsets that can be read in each partition."""
    settings: TopicSettings
    tiered_bytes: int = 0
    """The size of the records that are only in the bucket. It is not part of `bytes`."""


@dataclass(frozen=True)
class GroupInfo:
    name: str
    topics: list[str]
    paused: bool
    pending: int
    """Records that are not settled."""
    dead: int
    members: int
    in_flight: int
    settings: GroupSettings


def _spec(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Converts the caller's settings to their form on the wire."""
    spec: dict[str, Any] = {
        name: wire.milliseconds(name, value) if name in _DURATIONS else value for name, value in settings.items()
    }
    if "backoff" in spec:
        spec["backoff"] = [wire.milliseconds("backoff", delay) for delay in spec["backoff"]]
    if "filter_headers" in spec:
        spec["filter_headers"] = [
            {"name": name, "nil": value is None, "value": value.encode() if isinstance(value, str) else value or b""}
            for name, value in spec["filter_headers"].items()
        ]
    return spec


def _settings(info: dict[str, Any], names: frozenset[str]) -> Any:
    """Picks the named settings from the broker's answer. It is the reverse of `_spec`."""
    found = {name: timedelta(milliseconds=v) if name in _DURATIONS else v for name, v in info.items() if name in names}
    if "backoff" in found:
        found["backoff"] = [timedelta(milliseconds=delay) for delay in info["backoff"]]
    if "filter_headers" in found:
        filters = info["filter_headers"]
        found["filter_headers"] = {f.get("name", ""): None if f.get("nil") else f.get("value", b"") for f in filters}
    return found


async def _ask(engine: Engine, what: str, kind: int, **keys: Any) -> dict[str, Any]:
    answer, _ = await engine.call(f"{what} {keys['name']}", kind, [keys], engine.deadline(), write="spec" in keys)
    info: dict[str, Any] = answer[0]["info"]
    return info


def _topic(info: dict[str, Any]) -> TopicInfo:
    offsets = {p.get("partition", 0): range(p.get("low", 0), p.get("next", 0)) for p in info.get("offsets", ())}
    settings = _settings(info, TopicSettings.__optional_keys__)
    records, local, tiered = (info.get(name, 0) for name in ("records", "bytes", "tiered_bytes"))
    return TopicInfo(info["name"], info["partitions"], records, local, offsets, settings, tiered)


def _group(info: dict[str, Any]) -> GroupInfo:
    members = info.get("members", {})
    return GroupInfo(
        name=info["name"],
        topics=info.get("topics", []),
        paused=info.get("paused", False),
        pending=sum(position.get("pending", 0) for position in info.get("positions", ())),
        dead=info.get("lag", {}).get("dead", 0),
        members=members.get("count", 0),
        in_flight=members.get("in_flight", 0),
        settings=_settings(info, GroupSettings.__optional_keys__),
    )


async def create_topic(engine: Engine, name: str, exist_ok: bool, settings: TopicSettings) -> TopicInfo:
    spec = _spec(checked(settings, TopicSettings))
    return _topic(await _ask(engine, "create topic", wire.TOPIC_CREATE, name=name, spec=spec, if_not_exists=exist_ok))


async def describe_topic(engine: Engine, name: str) -> TopicInfo:
    return _topic(await _ask(engine, "describe topic", wire.TOPIC_GET, name=name, after=wire.LINEARIZABLE))


async def create_group(
    engine: Engine, name: str, topics: str | Sequence[str], start: Start, exist_ok: bool, settings: GroupSettings
) -> GroupInfo:
    spec = _spec(checked(settings, GroupSettings)) | {"topics": [topics] if isinstance(topics, str) else list(topics)}
    kind, value = start_of(start)
    try:
        info = await _ask(engine, "create group", wire.GROUP_CREATE, name=name, spec=spec, start=kind, value=value)
    except ConflictError:
        if not exist_ok:
            raise
        return await describe_group(engine, name)
    return _group(info)


async def describe_group(engine: Engine, name: str) -> GroupInfo:
    return _group(await _ask(engine, "describe group", wire.GROUP_GET, name=name, after=wire.LINEARIZABLE))

"""Managing topics, groups, scheduled records and dead records."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, TypedDict

from . import _wire as wire
from ._config import checked
from ._declared import group_difference, topic_difference
from ._engine import Engine
from .errors import ConflictError, RejectedError, UnknownOutcomeError
from .records import DeadRecord, Duration, Start, start_of

_DURATIONS = {"max_age", "min_age", "tombstone_age", "compact_within", "max_event_ahead", "local_age", "ack_wait"}
_DEAD_OPERATIONS = {"replay": 1, "purge": 2}
_DEAD_ITEMS_MAX = 1000  # The protocol's limit for one DEAD_SETTLE.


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
    protected: bool


class GroupSettings(TypedDict, total=False):
    """As in 'waxwing group create'."""

    ack_wait: Duration
    max_deliver: int
    backoff: Sequence[Duration]
    max_in_flight: int
    order: Literal["none", "key"]
    dead_letter: str
    filter_headers: Mapping[str, bytes | str | None]
    ranks: Sequence[str]
    """Topics or patterns whose records are delivered first, the most urgent first. Other topics come last."""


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
    """Only `describe_group` and `list_groups` set `dead`, `members`, `in_flight` and `incomplete`."""

    name: str
    topics: list[str]
    paused: bool
    pending: int
    """Records that are not settled."""
    dead: int
    members: int
    in_flight: int
    settings: GroupSettings
    incomplete: bool = False
    """`pending` and `dead` may be too low: you may not see all topics of the group, or there are too many."""
    scheduled: int = 0
    """Scheduled records that will be published to its topics. Only `describe_group` sets it."""


def _spec(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Converts the caller's settings to their form on the wire."""
    spec: dict[str, Any] = {
        name: wire.milliseconds(name, value) if name in _DURATIONS else value for name, value in settings.items()
    }
    if "backoff" in spec:
        spec["backoff"] = [wire.milliseconds("backoff", delay) for delay in spec["backoff"]]
    if "ranks" in spec:
        spec["ranks"] = _names(spec["ranks"])
    if "filter_headers" in spec:
        spec["filter_headers"] = [
            {"name": name, "nil": value is None, "value": value.encode() if isinstance(value, str) else value or b""}
            for name, value in spec["filter_headers"].items()
        ]
    return spec


def _names(topics: str | Sequence[str]) -> list[str]:
    return [topics] if isinstance(topics, str) else list(topics)


def _alteration(settings: Mapping[str, Any], known: Any) -> dict[str, Any]:
    """Returns the keys of an ALTER. In `spec`, zero means "unchanged", so those settings are named in `reset`."""
    spec = _spec(checked(settings, known))
    for name, value in settings.items():
        if value is None:
            raise TypeError(f"{name} is None; leave it out to keep it, or give 0 or an empty value for its default")

    return {
        "spec": {name: value for name, value in spec.items() if value},
        "reset": [name for name, value in spec.items() if not value],
    }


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
    answer, _ = await engine.call(f"{what} {keys['name']}", kind, [keys], engine.deadline(), write="after" not in keys)
    info: dict[str, Any] = answer[0]["info"]
    return info


async def _ask_once(engine: Engine, what: str, kind: int, **keys: Any) -> wire.Fields:
    """Asks for a removal. After a lost answer it is not repeated, because that could remove something newer."""
    answer, _ = await engine.call(what, kind, [keys], engine.deadline(), write=True, once=True)
    return answer


def topic_of(info: dict[str, Any]) -> TopicInfo:
    offsets = {p.get("partition", 0): range(p.get("low", 0), p.get("next", 0)) for p in info.get("offsets", ())}
    settings = _settings(info, TopicSettings.__optional_keys__)
    records, local, tiered = (info.get(name, 0) for name in ("records", "bytes", "tiered_bytes"))
    return TopicInfo(info["name"], info["partitions"], records, local, offsets, settings, tiered)


def group_of(info: dict[str, Any]) -> GroupInfo:
    members = info.get("members", {})

    # Lists have no positions, and the answers to changes have no lag.
    pending = sum(position.get("pending", 0) for position in info.get("positions", ()))
    return GroupInfo(
        name=info["name"],
        topics=info.get("topics", []),
        paused=info.get("paused", False),
        pending=info.get("lag", {}).get("records", pending),
        dead=info.get("lag", {}).get("dead", 0),
        members=members.get("count", 0),
        in_flight=members.get("in_flight", 0),
        settings=_settings(info, GroupSettings.__optional_keys__),
        incomplete=info.get("lag", {}).get("incomplete", False),
        scheduled=info.get("scheduled", {}).get("count", 0),
    )


async def create_topic(engine: Engine, name: str, exist_ok: bool, settings: TopicSettings) -> TopicInfo:
    spec = _spec(checked(settings, TopicSettings))
    info = await _ask(engine, "create topic", wire.TOPIC_CREATE, name=name, spec=spec, if_not_exists=exist_ok)

    # The broker cannot tell a declared False from an omitted setting.
    if difference := topic_difference(name, info, spec):
        raise ConflictError(f"create topic {name}: {difference}", "exists")
    return topic_of(info)


async def describe_topic(engine: Engine, name: str) -> TopicInfo:
    return topic_of(await _ask(engine, "describe topic", wire.TOPIC_GET, name=name, after=wire.LINEARIZABLE))


async def alter_topic(engine: Engine, name: str, settings: TopicSettings) -> TopicInfo:
    keys = _alteration(settings, TopicSettings)
    return topic_of(await _ask(engine, "alter topic", wire.TOPIC_ALTER, name=name, **keys))


async def purge_topic(engine: Engine, name: str) -> TopicInfo:
    answer = await _ask_once(engine, f"purge topic {name}", wire.TOPIC_PURGE, name=name)
    return topic_of(answer[0]["info"])


async def delete_topic(engine: Engine, name: str) -> None:
    await _ask_once(engine, f"delete topic {name}", wire.TOPIC_DELETE, name=name)


async def create_group(
    engine: Engine, name: str, topics: str | Sequence[str], start: Start, exist_ok: bool, settings: GroupSettings
) -> GroupInfo:
    spec = _spec(checked(settings, GroupSettings)) | {"topics": _names(topics)}
    kind, value = start_of(start)
    try:
        info = await _ask(engine, "create group", wire.GROUP_CREATE, name=name, spec=spec, start=kind, value=value)
    except ConflictError:
        if not exist_ok:
            raise
    else:
        return group_of(info)

    group = await describe_group(engine, name)
    declared = _settings(spec, frozenset(spec))
    if difference := group_difference(name, {**group.settings, "topics": group.topics}, declared):
        raise ConflictError(f"create group {name}: {difference}", "exists")
    return group


async def describe_group(engine: Engine, name: str) -> GroupInfo:
    return group_of(await _ask(engine, "describe group", wire.GROUP_GET, name=name, after=wire.LINEARIZABLE))


async def alter_group(
    engine: Engine, name: str, topics: str | Sequence[str] | None, settings: GroupSettings
) -> GroupInfo:
    keys = _alteration(settings, GroupSettings)
    if topics is not None:
        keys["spec"]["topics"] = _names(topics)
        if not keys["spec"]["topics"]:
            raise ValueError(f"alter group {name}: topics is empty; give at least one, or leave it out")
    return group_of(await _ask(engine, "alter group", wire.GROUP_ALTER, name=name, **keys))


async def pause_group(engine: Engine, name: str) -> GroupInfo:
    return group_of(await _ask(engine, "pause group", wire.GROUP_PAUSE, name=name, paused=True))


async def resume_group(engine: Engine, name: str) -> GroupInfo:
    return group_of(await _ask(engine, "resume group", wire.GROUP_PAUSE, name=name, paused=False))


async def delete_group(engine: Engine, name: str) -> None:
    await _ask_once(engine, f"delete group {name}", wire.GROUP_DELETE, name=name)


async def cancel_scheduled(engine: Engine, id: int) -> None:
    await _ask_once(engine, f"cancel scheduled record {id}", wire.SCHEDULE_CANCEL, id=id)


class DeadChange:
    """Replays or purges dead records, in as many requests as the protocol needs."""

    def __init__(self, verb: str, group: str, records: Iterable[DeadRecord]) -> None:
        """It reads all records first, so that an incomplete list changes nothing."""
        self._what = f"{verb} dead records of {group}"
        self._keys = {"group": group, "op": _DEAD_OPERATIONS[verb]}
        self.items = [record._item for record in records]  # Those that are not sent yet.
        self.count = 0

    async def send_some(self, engine: Engine) -> None:
        keys = self._keys | {"items": self.items[:_DEAD_ITEMS_MAX]}
        try:
            answer, _ = await engine.call(self._what, wire.DEAD_SETTLE, [keys], engine.deadline(), write=True)
        except RejectedError as error:
            if not self.count:
                raise

            # A RejectedError would promise that nothing was done.
            text = f"{error}; {self.count} records were done before, and repeating the call is safe"
            raise UnknownOutcomeError(text, error.code) from error

        del self.items[:_DEAD_ITEMS_MAX]
        self.count += answer[0].get("count", 0)

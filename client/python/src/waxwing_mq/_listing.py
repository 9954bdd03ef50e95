"""Lists that the broker sends a page at a time: topics, groups, scheduled records and dead records."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any

from . import _wire as wire
from ._engine import Engine
from ._manage import GroupInfo, TopicInfo, group_of, topic_of
from .errors import DeniedError
from .records import DeadRecord, ScheduledRecord


class Listing[T](ABC):
    """One pass through a list. The broker keeps nothing for it, so the caller may stop at any page."""

    def __init__(self, what: str, kind: int, **keys: Any) -> None:
        self.more = True
        self._what = what
        self._kind = kind
        self._keys = keys | {"after": wire.LINEARIZABLE}

    async def next_page(self, engine: Engine) -> list[T]:
        answer, _ = await engine.call(self._what, self._kind, [self._keys], engine.deadline())
        page = answer[0]
        self.more = page.get("more", False)
        return self._read(page)

    @abstractmethod
    def _read(self, page: dict[str, Any]) -> list[T]:
        """Returns the entries of a page, and sets the keys that ask for the next one."""

    def check_complete(self) -> None:
        """Raises if the broker has left entries out. It is called last, so that the caller gets all others."""
        return


class Topics(Listing[TopicInfo]):
    def __init__(self, pattern: str) -> None:
        super().__init__(f"list topics {pattern}", wire.TOPIC_LIST, pattern=pattern)

    def _read(self, page: dict[str, Any]) -> list[TopicInfo]:
        topics = [topic_of(info) for info in page.get("topics", ())]
        if self.more:
            self._keys["from"] = topics[-1].name
        return topics


class Groups(Listing[GroupInfo]):
    def __init__(self) -> None:
        super().__init__("list groups", wire.GROUP_LIST, lag=True)

    def _read(self, page: dict[str, Any]) -> list[GroupInfo]:
        groups = [group_of(info) for info in page.get("groups", ())]
        if self.more:
            self._keys["from"] = groups[-1].name
        return groups


class ScheduledRecords(Listing[ScheduledRecord]):
    def __init__(self, everybody: bool) -> None:
        super().__init__("list scheduled records", wire.SCHEDULE_LIST, all=everybody)

    def _read(self, page: dict[str, Any]) -> list[ScheduledRecord]:
        records = [
            ScheduledRecord(
                id=info.get("id", 0),
                topic=info.get("topic", ""),
                partition=info.get("partition", 0),
                due=info["due"],
                created=info["created"],
                publisher=info["publisher"],
                held=info.get("held", ""),
            )
            for info in page.get("records", ())
        ]
        if self.more:
            self._keys["from"] = records[-1].id + 1
        return records


class DeadRecords(Listing[DeadRecord]):
    def __init__(self, group: str, bodies: bool) -> None:
        super().__init__(f"list dead records of {group}", wire.DEAD_LIST, group=group, bodies=bodies)
        self._hidden = False

    def _read(self, page: dict[str, Any]) -> list[DeadRecord]:
        self._hidden |= page.get("hidden", False)
        self._keys |= {"id": page.get("id", 0), "offset": page.get("offset", 0)}
        return [DeadRecord(info) for info in page.get("records", ())]

    def check_complete(self) -> None:
        if self._hidden:
            problem = "there may be more in topics that you may not consume; ask an administrator for the permission"
            raise DeniedError(f"{self._what}: {problem}", "denied")

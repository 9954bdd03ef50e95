"""The keys of a topic, kept in memory. Bindings and revocations are stored in this way."""

import math
from collections import OrderedDict
from typing import NamedTuple

from .. import _wire as wire
from .._engine import Engine
from .._listing import Topics
from .._native import monotonic
from .._subscription import AsyncSubscription, Feed, SubscribeOptions
from ..errors import DeniedError, NotFoundError
from ..records import Message, Notice

_MISSING_SECONDS = 10  # For this long, a topic that was missing and is not listed is taken to be still missing.


class Entry(NamedTuple):
    offset: int
    time: float  # When the record was stored, in Unix seconds.


class Table:
    """The keys in partition 0 of a topic. A tombstone removes a key, and so does the topic's retention.

    Only the engine's thread changes a table. It has neither a lock nor a subscription, so it survives a fork.
    """

    def __init__(self, topic: str) -> None:
        self.topic = topic
        self.entries: OrderedDict[str, Entry] = OrderedDict()  # In the order of their offsets.
        self.complete_at = -math.inf  # The table has all records that were stored before this monotonic time.
        self._source = "", 0  # The cluster and the topic's incarnation. Offsets mean nothing in another one.
        self._next = 0
        self._missing_until = -math.inf

    async def refresh(self, engine: Engine) -> None:
        """Reads all records that are stored by now. A topic that does not exist is an empty table."""
        began = monotonic()
        complete = False
        while not complete:
            complete = await self._read(engine)
        self.complete_at = max(self.complete_at, began)

    async def _read(self, engine: Engine) -> bool:
        """Returns False if the topic or the cluster was replaced meanwhile."""
        incarnation, offsets = await self._describe(engine)
        source = engine.cluster, incarnation
        if source != self._source:
            self._source = source
            self.complete_at = -math.inf
            self._next = 0
            self.entries.clear()

        while self.entries and next(iter(self.entries.values())).offset < offsets.start:
            self.entries.popitem(last=False)

        self._next = max(self._next, offsets.start)
        if self._next < offsets.stop:
            options = SubscribeOptions(start=self._next, partition=0, stop_at_end=True, on_notice=_on_notice)
            async with AsyncSubscription(Feed(engine, self.topic, options), None) as records:
                async for record in records:
                    if source == self._source:
                        self._apply(record)

        return source == self._source == (engine.cluster, incarnation)

    async def _describe(self, engine: Engine) -> tuple[int, range]:
        # The broker slows down a client whose requests fail, and a list does not fail for a missing topic. But a list
        # also leaves out a topic that is denied, so it cannot replace the request below for long.
        if monotonic() < self._missing_until:
            listed = await Topics(self.topic).next_page(engine)
            if not listed:
                return 0, range(0)

        request = {"name": self.topic, "after": wire.LINEARIZABLE}
        try:
            answer, _ = await engine.call(f"read {self.topic}", wire.TOPIC_GET, [request], engine.deadline())
        except NotFoundError:
            self._missing_until = monotonic() + _MISSING_SECONDS
            return 0, range(0)

        info = answer[0]["info"]
        partition = info["offsets"][0]
        return info["incarnation"], range(partition.get("low", 0), partition.get("next", 0))

    def _apply(self, record: Message) -> None:
        if record.offset < self._next:  # A concurrent refresh was faster.
            return

        self._next = record.offset + 1
        key = (record.key or b"").decode(errors="replace")
        if record.body is None:
            self.entries.pop(key, None)
        else:
            self.entries[key] = Entry(record.offset, record.time.timestamp())
            self.entries.move_to_end(key)


def _on_notice(notice: Notice) -> None:
    """Deleted records are no part of a table. But after a denial, it would lack records that exist."""
    if notice.kind == "denied":
        raise DeniedError(f"read {notice.topic}: {notice.text}; ask an administrator for the permission", "denied")

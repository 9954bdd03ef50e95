"""Subscriptions. The engine queues whole frames; the reader decodes them and gives their credit back."""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any, Self, TypedDict, cast

from . import _wire as wire
from ._config import checked
from ._connection import Connection
from ._engine import Engine
from ._native import monotonic
from ._pending import Pending
from ._stream import Stream
from ._wire import Fields
from .errors import ClosedError, Failure, MissedRecordsError
from .records import Cursor, Duration, Message, Notice, Start, start_of

_CURSORS_MAX = 10_000  # The protocol's limit for one SUBSCRIBE.
_WINDOW_RECORDS = 32_768


class SubscribeOptions(TypedDict, total=False):
    start: Start
    """Where partitions without a cursor begin. The default is "latest", but with `cursors` it is "earliest"."""
    cursors: Iterable[Cursor]
    """Where these partitions continue, in place of `start`. The last cursor of a partition counts."""
    partition: int
    stop_at_end: bool
    """End after the records that exist now."""
    buffer_bytes: int
    """How many bytes the broker may send ahead of the reader; 4 MiB by default."""
    on_notice: Callable[[Notice], object]
    """Called by the read that reaches missing records. Without it, that read raises MissedRecordsError."""


class Feed(Stream):
    """The state of a subscription, shared by the blocking and the async iterator."""

    def __init__(self, engine: Engine, topics: str | Sequence[str], options: SubscribeOptions) -> None:
        self._patterns = [topics] if isinstance(topics, str) else list(topics)
        super().__init__(engine, "subscribe to " + ", ".join(self._patterns))
        self._options = options = cast(SubscribeOptions, checked(options, SubscribeOptions))
        self._start = start_of(options.get("start", "earliest" if "cursors" in options else "latest"))

        self._window = options.get("buffer_bytes", 4 << 20), _WINDOW_RECORDS
        self._held = [0, 0]  # Bytes and records in the queue.
        self._credit = [0, 0]  # Bytes and records that the broker may still send.

        self._cluster = ""

        # The position after the last received record of each partition.
        cursors = [c for c in options.get("cursors", ()) if c.partition == options.get("partition", c.partition)]
        self._positions = {(c.topic, c.partition): c for c in cursors}
        self._positions_by_cluster: dict[str, dict[tuple[str, int], Cursor]] = {}  # The positions in other clusters.
        self._stops: dict[tuple[str, int], int] | None = None  # With stop_at_end: the end offset of each partition.

        self._queue: deque[Fields | Notice] = deque()  # Frames that are not decoded yet, and notices.
        self._reading = threading.RLock()
        self._messages: deque[Message] = deque()
        self.discarded = False

    def registration(self, connection: Connection) -> tuple[int, Fields]:
        if self.connection:
            self.connection.request(wire.UNSUBSCRIBE, self.unsubscribe_fields())

        # Another cluster may have other records at the same offsets, so positions are kept for each cluster.
        cluster = connection.session.cluster
        if self._cluster not in ("", cluster):
            self._positions_by_cluster[self._cluster] = dict(self._positions)
            self._leave_all()
            self._positions = self._positions_by_cluster.pop(cluster, {})
        self._cluster = cluster

        self._credit = [max(window - held, 0) for window, held in zip(self._window, self._held, strict=True)]

        # Partitions that were created meanwhile are read from their first record.
        start = start_of("earliest") if self.opened else self._start
        cursors = list(self._positions.values())[:_CURSORS_MAX]
        only = ["partition" in self._options, self._options.get("partition", 0)]
        return wire.SUBSCRIBE, [self.id, self._patterns, *start, *self._credit, cursors, wire.LINEARIZABLE, *only]

    def on_refused(self, failure: Failure) -> None:
        if failure.code == "recreated" and self._positions:
            self._leave_all()
            failure.retry = True
        super().on_refused(failure)

    def on_accepted(self, answer: Fields) -> None:
        assignments = answer[1]
        served = {topic for topic, *_ in assignments}
        for topic in {topic for topic, _ in list(self._positions)[:_CURSORS_MAX]} - served:
            self._leave(topic, Notice("recreated", topic, "the topic is gone"))

        start_kind, start_value = self._start
        for topic, partition, incarnation, start, *_ in assignments:
            if not self.opened and start_kind == wire.START_OFFSET:
                # Join at the requested offset, so that _skip reports a gap if the broker starts later.
                self._join(topic, partition, incarnation, min(start, start_value))
            self._join(topic, partition, incarnation, start)
            self._skip(topic, partition, start)

        if not self.opened and self._options.get("stop_at_end"):
            self._stops = {(topic, partition): end for topic, partition, _, _, end, *_ in assignments}
        self.opened = True
        self._grant()
        self._stop_at_end()

    def _join(self, topic: str, partition: int, incarnation: int, start: int) -> None:
        """Starts to track a partition at `start`, unless it already has a position in this incarnation."""
        known = self._positions.get((topic, partition))
        if known and known.incarnation != incarnation:
            self._leave(topic, Notice("recreated", topic, "the topic was deleted and created again"))
        self._positions.setdefault((topic, partition), Cursor(topic, partition, incarnation, start))

    def _skip(self, topic: str, partition: int, offset: int) -> None:
        """Moves a partition's position forward to `offset`, and tells the reader about the gap."""
        known = self._positions.get((topic, partition))
        if known and known.offset < offset:
            self._positions[topic, partition] = known._replace(offset=offset)
            text = f"the offsets {known.offset} to {offset - 1} of partition {partition} were deleted or lost"
            self._queue.append(Notice("gap", topic, text))

    def _leave(self, topic: str, notice: Notice, incarnation: int = 0) -> None:
        """Stops tracking the partitions of a topic, and tells the reader. An incarnation of 0 matches any."""
        places = [p for p, c in self._positions.items() if c.topic == topic and incarnation in (0, c.incarnation)]
        for place in places:
            del self._positions[place]
            if self._stops:
                self._stops.pop(place, None)
        if places:
            self._queue.append(notice)

    def _leave_all(self) -> None:
        for topic in {topic for topic, _ in self._positions}:
            self._leave(topic, Notice("recreated", topic, "the topic or its cluster was replaced"))

    def on_frame(self, kind: int, fields: Fields) -> None:
        if kind == wire.RECORDS:
            self._on_records(*fields[1:5])
        elif kind == wire.EVENT:
            event, _, topic, partition, value, _, text = fields[:7]
            if event == wire.ASSIGNED:
                self._join(topic, partition, value, 0)
            elif event == wire.GAP:
                self._skip(topic, partition, value)
            elif event == wire.RECREATED:
                self._leave(topic, Notice("recreated", topic, "the topic was deleted"), value)
            elif event == wire.DENIED:
                self._leave(topic, Notice("denied", topic, text))
            elif event == wire.LIMITED:
                self._queue.append(Notice("limited", topic, text))

        self._stop_at_end()
        self.signal.notify()

    def _on_records(self, size: int, count: int, runs: list[Fields], positions: list[Fields]) -> None:
        """Queues a RECORDS frame without decoding its records. `size` and `count` are its cost in credit."""
        # Note which slice of each run the reader gets. Its first records may be known already, because a partition
        # whose cursor did not fit into SUBSCRIBE comes again from its start. Its last ones may be past stop_at_end.
        wanted = []
        for run in runs:
            place = run[0], run[1]
            known = self._positions.get(place)
            first = known.offset - run[wire.RUN_OFFSET] if known else 0
            last = run[wire.RUN_COUNT] if self._stops is None else self._stops.get(place, 0) - run[wire.RUN_OFFSET]
            wanted.append((run, max(first, 0), max(last, 0)))

        for topic, partition, incarnation, offset, *_ in positions:
            known = self._positions.get((topic, partition))
            if not known or known.offset < offset:
                self._positions[topic, partition] = Cursor(topic, partition, incarnation, offset)

        for i, cost in enumerate((size, count)):
            self._held[i] += cost
            self._credit[i] -= cost
        if runs or size or count:
            self._queue.append([size, count, wanted])

    def _stop_at_end(self) -> None:
        if self._stops is not None and all(self._positions[p].offset >= end for p, end in self._stops.items()):
            self.end(None)

    def _grant(self, size: int = 0, count: int = 0) -> None:
        """Frees the room of a frame that was read, and sends new credit once half of the window is free."""
        self._held = [self._held[0] - size, self._held[1] - count]
        free = [max(w - held - left, 0) for w, held, left in zip(self._window, self._held, self._credit, strict=True)]
        if self.accepted and (2 * free[0] >= self._window[0] or 2 * free[1] >= self._window[1]):
            self._credit = [self._credit[0] + free[0], self._credit[1] + free[1]]
            self.accepted.send(wire.CREDIT, [self.id, *free])

    def ready(self) -> bool:
        return bool(self._messages or self._queue or self.ended or self.discarded)

    def take(self) -> Message | None:
        """Returns the next message, or None if none has arrived. Raises at the end. Any thread may call it."""
        while not self.discarded:
            try:
                return self._messages.popleft()
            except IndexError:
                self.check_process()

            with self._reading:
                ended = self.ended  # Read before the queue, so that frames queued just before the end are not lost.
                if self._queue:
                    self._unpack(self._queue.popleft())
                elif not self._messages:
                    if ended:
                        break
                    return None

        raise self.error or ClosedError(f"{self.what}: the subscription has ended")

    def _unpack(self, item: Fields | Notice) -> None:
        if not isinstance(item, Notice):
            size, count, runs = item
            self.engine.soon(self._grant, size, count)
            for run, first, last in runs:
                records = wire.records_of(run[wire.RUN_RECORDS], run[wire.RUN_COUNT])[first:last]
                run[wire.RUN_RECORDS] = None  # The messages refer to the run, and need not keep the encoded records.
                self._messages.extend(
                    [Message(run, at, record) for at, record in enumerate(records, run[wire.RUN_OFFSET] + first)]
                )
        elif on_notice := self._options.get("on_notice"):
            on_notice(item)
        else:
            raise MissedRecordsError(f"{self.what}: {item.topic}: {item.text}; read on, or pass on_notice")

    def discard(self) -> None:
        """Ends the subscription without delivering the queued records. Any thread may call it."""
        self.discarded = True
        self.engine.soon(self.end, None)


class Subscription:
    """An iterator of messages, in the order of each partition. After a lost connection it continues where it was."""

    def __init__(self, feed: Feed, client: object) -> None:
        self._feed = feed
        self._client = client  # Keeps the client alive: it closes when nothing refers to it.

    def next(self, timeout: Duration | None = None) -> Message:
        """Raises TimeoutError after `timeout` seconds, and ClosedError at the end."""
        feed = self._feed
        deadline = None if timeout is None else monotonic() + wire.seconds("timeout", timeout, True)
        while (message := feed.take()) is None:
            if not feed.signal.block(feed.ready, deadline and deadline - monotonic()):
                raise TimeoutError(f"{feed.what}: no record in time")
        return message

    def close(self) -> None:
        self._feed.discard()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Message:
        try:
            return self._feed.take() or self.next()
        except ClosedError:
            self._feed.check_process()
            raise StopIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()


class AsyncSubscription:
    """A Subscription for asyncio. It starts with `async with` or `await`. A canceled read takes no message."""

    def __init__(self, feed: Feed, client: object) -> None:
        self._feed = feed
        self._client = client
        self._opening: Pending[None] | None = None
        self._turns = itertools.count(1)

    def _open(self) -> Pending[None]:
        self._opening = self._opening or self._feed.engine.submit(self._feed.open())
        return self._opening

    async def next(self, timeout: Duration | None = None) -> Message:
        """Raises TimeoutError after `timeout` seconds, and ClosedError at the end."""
        feed = self._feed
        deadline = None if timeout is None else monotonic() + wire.seconds("timeout", timeout, True)
        self._open()
        while (message := feed.take()) is None:
            if not await feed.signal.wait(feed.ready, deadline and deadline - monotonic()):
                raise TimeoutError(f"{feed.what}: no record in time")
        return message

    def close(self) -> None:
        self._feed.discard()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Message:
        if not next(self._turns) % 1024:  # A backlog must not starve the event loop.
            await asyncio.sleep(0)
        try:
            return self._feed.take() or await self.next()
        except ClosedError:
            self._feed.check_process()
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Self:
        try:
            await self._open()
        except BaseException:
            self.close()
            raise
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

"""An explicit set of publishes: the program says which records belong together, so nothing has to be guessed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Self

from ._process import Core
from ._producer import Receipt, copy_of
from .errors import FailedPublish, PublishSetError, RejectedError, UnknownOutcomeError, WaxwingError
from .records import Data, Duration, Headers

_SWEEP_MIN = 1024  # A set looks for stored records when it keeps this many, and then whenever it has doubled.

Entries = dict[int, tuple[str, Receipt | WaxwingError]]
"""The topic and the receipt of records, by their numbers. A record that was never queued has its error instead."""


def _failure_of(topic: str, error: Exception) -> WaxwingError:
    """Any error of `send` is a failure, because a pool or `gather` may swallow what `add` raises."""
    if isinstance(error, WaxwingError):
        return copy_of(error)
    return RejectedError(f"publish to {topic}: {error}; nothing was sent", "invalid")


class BasePublishSet:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._added = 0  # Guarded by the producer's lock, as is adding to _entries.
        self._entries: Entries = {}  # All records that are not known to be stored.
        self._sweep_at = _SWEEP_MIN

    def _keep(self, topic: str, outcome: Receipt | WaxwingError) -> int:
        """Makes a record a part of the set, and returns its number."""
        number = self._core.producer.with_lock(self._keep_locked, (topic, outcome))
        if len(self._entries) >= self._sweep_at:
            self._sweep()
        return number

    def _keep_locked(self, entry: tuple[str, Receipt | WaxwingError]) -> int:
        number = self._added
        self._added = number + 1
        self._entries[number] = entry
        return number

    def _sweep(self) -> None:
        """Forgets the stored records. Several threads may do that at once."""
        for number, (topic, outcome) in self._entries.copy().items():
            if not isinstance(outcome, Receipt) or not outcome.done():
                continue

            place = outcome._place()  # The first batch of a record that has moved would keep its neighbours alive.
            if place._batch.error:
                self._entries[number] = topic, place
            else:
                self._entries.pop(number, None)

        self._sweep_at = max(_SWEEP_MIN, 2 * len(self._entries))

    def _so_far(self) -> tuple[int, Entries]:
        """Returns how many records were added, and those that may not be stored. Later ones cannot prolong a wait."""
        producer = self._core.producer
        producer.check_process()
        return producer.with_lock(lambda: (self._added, self._entries.copy()))

    def _report(self, added: int, entries: Entries, stalled: WaxwingError | None) -> None:
        """Raises the failures. `stalled` is the error of the records that have no outcome yet."""
        self._sweep()
        self._core.queued_spans.end_finished()

        rejected: list[FailedPublish] = []
        unknown: list[FailedPublish] = []
        for number, (topic, outcome) in entries.items():
            if isinstance(outcome, WaxwingError):
                error: WaxwingError | None = outcome
            elif outcome.done():
                error = outcome._read_error()
            else:
                error = stalled

            if error:
                failures = rejected if isinstance(error, RejectedError) else unknown
                failures.append(FailedPublish(number, topic, copy_of(error)))

        if rejected or unknown:
            raise PublishSetError.of(added - len(rejected) - len(unknown), rejected, unknown)


class PublishSet(BasePublishSet):
    """Records whose outcomes the program awaits together, from `Client.publish_set`. Any threads may share it.

    It keeps nothing of a stored record. As a context manager it waits at the end, unless the block has raised.
    """

    def __init__(self, core: Core, send: Callable[..., Receipt]) -> None:
        super().__init__(core)
        self._send = send

    def add(
        self,
        topic: str,
        body: Data,
        *,
        key: Data = None,
        headers: Headers | None = None,
        ttl: Duration | None = None,
        event_time: datetime | None = None,
        partition: int | None = None,
    ) -> int:
        """Queues a record like `Client.send`, and returns its number in the set, from 0.

        If it raises, for example for a missing topic or a body of the wrong type, `wait` reports that record too.
        """
        self._core.producer.check_process()
        try:
            receipt = self._send(
                topic, body, key=key, headers=headers, ttl=ttl, event_time=event_time, partition=partition
            )
        except Exception as error:
            self._keep(topic, _failure_of(topic, error))
            raise
        return self._keep(topic, receipt)

    def wait(self) -> None:
        """Returns when all records are stored whose `add` has ended. Otherwise it raises PublishSetError.

        That lists exactly the failed records of this set. Every later call reports them again.
        """
        added, entries = self._so_far()
        stalled = None
        try:
            for _, outcome in entries.values():
                if isinstance(outcome, Receipt):
                    outcome._block()
        except UnknownOutcomeError as error:
            stalled = error

        self._report(added, entries, stalled)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None:
            self.wait()


class AsyncPublishSet(BasePublishSet):
    """A PublishSet for asyncio, from `AsyncClient.publish_set`. Any tasks and event loops may share it."""

    def __init__(self, core: Core, send: Callable[..., Awaitable[Receipt]]) -> None:
        super().__init__(core)
        self._send = send

    async def add(
        self,
        topic: str,
        body: Data,
        *,
        key: Data = None,
        headers: Headers | None = None,
        ttl: Duration | None = None,
        event_time: datetime | None = None,
        partition: int | None = None,
    ) -> int:
        """As `PublishSet.add`. A canceled call adds nothing."""
        self._core.producer.check_process()
        try:
            receipt = await self._send(
                topic, body, key=key, headers=headers, ttl=ttl, event_time=event_time, partition=partition
            )
        except Exception as error:
            self._keep(topic, _failure_of(topic, error))
            raise
        return self._keep(topic, receipt)

    async def wait(self) -> None:
        """As `PublishSet.wait`. Canceling it takes no record back."""
        added, entries = self._so_far()
        stalled = None
        try:
            for _, outcome in entries.values():
                if isinstance(outcome, Receipt):
                    await outcome._suspend()
        except UnknownOutcomeError as error:
            stalled = error

        self._report(added, entries, stalled)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None:
            await self.wait()

"""The client for asyncio."""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence
from datetime import datetime
from typing import Any, Self, Unpack

from . import _health, _listing, _manage
from ._connection import Session
from ._consumer import AsyncConsumer, ConsumerOptions, Fetcher
from ._health import Health
from ._log import Sender, current_sender
from ._manage import GroupInfo, GroupSettings, TopicInfo, TopicSettings
from ._member import ConsumeOptions, Member
from ._pending import Watchdog
from ._process import CLOSE_SECONDS, BaseClient, Core
from ._producer import Receipt
from ._publish_set import AsyncPublishSet
from ._responder import Responder, request
from ._single import Packed
from ._spans import Spans
from ._subscription import AsyncSubscription, Feed, SubscribeOptions
from ._wire import Fields, seconds
from ._worker import WorkerOptions
from .errors import WaxwingError
from .records import (
    Ack,
    Data,
    DeadRecord,
    Delivery,
    Duration,
    Headers,
    Record,
    Reply,
    Request,
    Response,
    Scheduled,
    ScheduledRecord,
    Start,
    fields_of,
)


def _run[T](core: Core, work: Coroutine[Any, Any, T], timeout: Duration | None = None) -> Awaitable[T]:
    """Runs a coroutine in the engine's thread. The caller awaits the result in its own event loop."""
    return core.engine.submit(work, timeout)


class AsyncClient(BaseClient):
    """Any number of tasks, event loops and forked processes may use one client."""

    _sent = 0

    async def connect(self) -> Session:
        """Connects now. Without this call, the first use does."""
        core = self._core()
        return await _run(core, core.session())

    async def health(self, timeout: Duration = 2) -> Health:
        """Checks within `timeout` seconds that the client reaches a cluster with a majority, for a readiness probe.

        It connects if necessary, needs no permission, and returns a failure instead of raising it.
        """
        timeout = seconds("timeout", timeout)
        try:
            core = self._core()
            await _run(core, _health.check(core.engine, timeout), timeout)
        except WaxwingError as error:
            return Health(False, str(error))
        return Health(True)

    async def publish(
        self,
        topic: str,
        body: Data,
        *,
        key: Data = None,
        headers: Headers | None = None,
        ttl: Duration | None = None,
        event_time: datetime | None = None,
        partition: int | None = None,
        idempotency_key: str | None = None,
        expect_offset: int | None = None,
    ) -> Ack:
        """Returns when the record is stored. Otherwise it raises RejectedError or UnknownOutcomeError.

        For ten minutes, a call with the same `idempotency_key` stores nothing again. With `expect_offset` the record is
        stored only at that offset. Such records may overtake records that `send` has queued.
        """
        core = self._core()
        record = fields_of(body, key, headers, ttl, event_time)
        with Spans(core.tracer) as spans:
            if idempotency_key is not None or expect_offset is not None:
                packed = spans.start_packed(Packed.of(topic, record, partition, expect_offset))
                ack = await _run(core, core.singles.one(packed, idempotency_key))
            else:
                receipt = await self._add(topic, spans.start(topic, record), partition, None)
                ack = await receipt

            spans.stored(ack)
            return ack

    async def send(
        self,
        topic: str,
        body: Data,
        *,
        key: Data = None,
        headers: Headers | None = None,
        ttl: Duration | None = None,
        event_time: datetime | None = None,
        partition: int | None = None,
    ) -> Receipt:
        """Queues a record. It waits only for a topic that is new or was idle for 30 s, and while the buffer is full.

        The receipt has the outcome. A failure is also logged, and `close` raises it if no receipt has.
        To wait for many records together, use `publish_set`.
        """
        core = self._core()
        producer = core.producer
        record = fields_of(body, key, headers, ttl, event_time)
        sender = current_sender.get()
        self._sent += 1
        if not self._sent % 1024:  # A loop of sends must not starve the event loop.
            await asyncio.sleep(0)

        if core.tracer:
            with Spans(core.tracer) as spans:
                receipt = await self._add(topic, spans.start(topic, record), partition, sender)
                core.queued_spans.add(receipt, spans.detach())
                return receipt

        return producer.add(topic, record, partition, sender) or await self._add(topic, record, partition, sender)

    async def _add(self, topic: str, record: Fields, partition: int | None, sender: Sender | None) -> Receipt:
        """Queues a record, as soon as the topic is resolved and the buffer has room."""
        core = self._core()
        deadline = core.engine.deadline()
        while not (receipt := core.producer.add(topic, record, partition, sender)):
            await _run(core, core.producer.prepare(topic, deadline))
        return receipt

    def publish_set(self) -> AsyncPublishSet:
        """Returns an empty set. Add records to it from any task, and wait for exactly those."""
        return AsyncPublishSet(self._core(), self.send)

    async def publish_atomic(self, records: Iterable[Record]) -> list[Ack]:
        """Stores all records or none. They may go to 128 partitions of any topics."""
        core = self._core()
        with Spans(core.tracer) as spans:
            packed = [spans.start_packed(Packed.of_record(record)) for record in records]
            acks = await _run(core, core.singles.atomic(packed))
            spans.stored(*acks)
            return acks

    async def schedule(
        self,
        topic: str,
        body: Data,
        *,
        when: Duration | datetime,
        key: Data = None,
        headers: Headers | None = None,
        ttl: Duration | None = None,
        partition: int | None = None,
        idempotency_key: str | None = None,
    ) -> Scheduled:
        """Lets the broker publish a record after a delay, or at a time, within a year."""
        core = self._core()
        record = Packed.of(topic, fields_of(body, key, headers, ttl), partition)
        with Spans(core.tracer) as spans:
            record = spans.start_packed(record)
            return await _run(core, core.singles.schedule(record, when, idempotency_key))

    def list_scheduled(self, *, all: bool = False) -> AsyncIterator[ScheduledRecord]:
        """Iterates over this identity's scheduled records. Listing `all` identities needs the "admin" permission."""
        return self._list(_listing.ScheduledRecords(all))

    async def cancel_scheduled(self, id: int) -> None:
        """Removes a scheduled record. NotFoundError says that it was published or canceled before."""
        core = self._core()
        await _run(core, _manage.cancel_scheduled(core.engine, id))

    def subscribe(self, topics: str | Sequence[str], **options: Unpack[SubscribeOptions]) -> AsyncSubscription:
        """Reads all records of topics or patterns. Use it with `async with`."""
        return AsyncSubscription(Feed(self._core().engine, topics, options), self)

    async def consume(
        self, group: str, handler: Callable[[Delivery], object], **options: Unpack[ConsumeOptions]
    ) -> None:
        """Calls the handler for the records of a group, until the task is canceled, or the client is closed.

        If the handler returns, the record is acknowledged. If it raises, it comes again; see Retry, Postpone, Reject.
        An async handler runs in this event loop, and any other in threads.
        """
        await Member(self._core().engine, group, options).run_async(handler)

    def open_consumer(self, group: str, **options: Unpack[ConsumerOptions]) -> AsyncConsumer:
        """Joins a group, to fetch batches and settle them by hand. Use it with `async with`."""
        return AsyncConsumer(Fetcher(self._core().engine, group, options), self)

    async def request(
        self,
        topic: str,
        body: Data,
        *,
        key: Data = None,
        headers: Headers | None = None,
        timeout: Duration | None = None,
    ) -> Reply:
        """Asks one responder, at most once. Nothing is stored."""
        core = self._core()
        record = Packed.of(topic, fields_of(body, key, headers))
        with Spans(core.tracer) as spans:
            record = spans.start_packed(record)
            return await _run(core, request(core.engine, topic, record.blob, timeout), timeout)

    async def respond(
        self,
        pattern: str,
        handler: Callable[[Request], Awaitable[Data | Response] | Data | Response],
        **options: Unpack[WorkerOptions],
    ) -> None:
        """Responds to requests with what the handler returns. It runs and stops like `consume`."""
        await Responder(self._core().engine, pattern, options).run_async(handler)

    async def create_topic(self, name: str, *, exist_ok: bool = False, **settings: Unpack[TopicSettings]) -> TopicInfo:
        """Repeating it with the same settings succeeds. Other settings are a ConflictError.

        With `exist_ok`, only a given `queue` or `compact` must match. An existing topic is never changed.
        """
        core = self._core()
        return await _run(core, _manage.create_topic(core.engine, name, exist_ok, settings))

    async def describe_topic(self, name: str) -> TopicInfo:
        core = self._core()
        return await _run(core, _manage.describe_topic(core.engine, name))

    def list_topics(self, pattern: str = ">") -> AsyncIterator[TopicInfo]:
        """Iterates over the matching topics on which the client has any permission, by name."""
        return self._list(_listing.Topics(pattern))

    async def alter_topic(self, name: str, **settings: Unpack[TopicSettings]) -> TopicInfo:
        """Changes only the named settings. With 0 or False, a setting gets its default again."""
        core = self._core()
        return await _run(core, _manage.alter_topic(core.engine, name, settings))

    async def purge_topic(self, name: str) -> TopicInfo:
        """Deletes all stored records. Settings, offsets, groups and scheduled records stay."""
        core = self._core()
        return await _run(core, _manage.purge_topic(core.engine, name))

    async def delete_topic(self, name: str) -> None:
        """Removes a topic with its stored and scheduled records."""
        core = self._core()
        await _run(core, _manage.delete_topic(core.engine, name))

    async def create_group(
        self,
        name: str,
        topics: str | Sequence[str],
        *,
        start: Start = "earliest",
        exist_ok: bool = False,
        **settings: Unpack[GroupSettings],
    ) -> GroupInfo:
        """Repeating it with the same settings succeeds. Other settings are a ConflictError.

        With `exist_ok`, an existing group must only consume all `topics`, and match a given `order` and
        `filter_headers`. It is never changed.
        """
        core = self._core()
        return await _run(core, _manage.create_group(core.engine, name, topics, start, exist_ok, settings))

    async def describe_group(self, name: str) -> GroupInfo:
        core = self._core()
        return await _run(core, _manage.describe_group(core.engine, name))

    def list_groups(self) -> AsyncIterator[GroupInfo]:
        """Iterates over the groups that the client may describe or consume, by name."""
        return self._list(_listing.Groups())

    async def alter_group(
        self, name: str, topics: str | Sequence[str] | None = None, **settings: Unpack[GroupSettings]
    ) -> GroupInfo:
        """Changes only what is named. With 0 or an empty value, a setting gets its default again."""
        core = self._core()
        return await _run(core, _manage.alter_group(core.engine, name, topics, settings))

    async def pause_group(self, name: str) -> GroupInfo:
        """Stops deliveries. Members may still settle the records that they hold."""
        core = self._core()
        return await _run(core, _manage.pause_group(core.engine, name))

    async def resume_group(self, name: str) -> GroupInfo:
        """Ends a pause."""
        core = self._core()
        return await _run(core, _manage.resume_group(core.engine, name))

    async def delete_group(self, name: str) -> None:
        """Removes a group and its positions. Its members get a NotFoundError."""
        core = self._core()
        await _run(core, _manage.delete_group(core.engine, name))

    def list_dead(self, group: str, *, bodies: bool = True) -> AsyncIterator[DeadRecord]:
        """Iterates over a group's dead records. If the policy may hide some, DeniedError comes after the last one."""
        return self._list(_listing.DeadRecords(group, bodies))

    async def replay_dead(self, group: str, records: Iterable[DeadRecord] | AsyncIterable[DeadRecord]) -> int:
        """Delivers dead records again, to this group only, from attempt 1. Returns how many.

        It skips records that are gone, or that were replayed before.
        """
        return await self._change_dead("replay", group, records)

    async def purge_dead(self, group: str, records: Iterable[DeadRecord] | AsyncIterable[DeadRecord]) -> int:
        """Forgets dead records for good. Returns how many."""
        return await self._change_dead("purge", group, records)

    async def _change_dead(
        self, verb: str, group: str, records: Iterable[DeadRecord] | AsyncIterable[DeadRecord]
    ) -> int:
        if isinstance(records, AsyncIterable):
            records = [record async for record in records]

        core = self._core()
        change = _manage.DeadChange(verb, group, records)
        while change.items:
            await _run(core, change.send_some(core.engine))
        return change.count

    async def _list[T](self, listing: _listing.Listing[T]) -> AsyncIterator[T]:
        while listing.more:
            core = self._core()
            for entry in await _run(core, listing.next_page(core.engine)):
                yield entry
        listing.check_complete()

    async def close(self, timeout: Duration = CLOSE_SECONDS) -> None:
        """Stops the workers, waits up to `timeout` seconds for queued records, and raises any unread failure.

        Called from a handler, it returns at once, and closing continues in the background.
        """
        if core := self._begin_close(timeout):
            await Watchdog(core.engine, timeout).wait(core.signal, lambda: core.closed)
            core.queued_spans.end_finished()
            core.producer.raise_unread()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

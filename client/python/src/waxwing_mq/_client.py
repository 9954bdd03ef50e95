"""The blocking client."""

from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any, Self, Unpack

from . import _health, _listing, _manage
from ._connection import Session
from ._consumer import Consumer, ConsumerOptions, Fetcher
from ._health import Health
from ._log import Sender, current_sender
from ._manage import GroupInfo, GroupSettings, TopicInfo, TopicSettings
from ._member import ConsumeOptions, Member
from ._pending import Watchdog
from ._process import CLOSE_SECONDS, BaseClient, Core
from ._producer import Receipt
from ._publish_set import PublishSet
from ._responder import Responder, request
from ._single import Packed
from ._spans import Spans
from ._subscription import Feed, SubscribeOptions, Subscription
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


def _run[T](core: Core, work: Coroutine[Any, Any, T], timeout: Duration | None = None) -> T:
    """Runs a coroutine in the engine's thread, and blocks until it has a result."""
    return core.engine.submit(work, timeout).result()


class Client(BaseClient):
    """Any number of threads and forked processes may use one client."""

    def connect(self) -> Session:
        """Connects now. Without this call, the first use does."""
        core = self._core()
        return _run(core, core.session())

    def health(self, timeout: Duration = 2) -> Health:
        """Checks within `timeout` seconds that the client reaches a cluster with a majority, for a readiness probe.

        It connects if necessary, needs no permission, and returns a failure instead of raising it.
        """
        timeout = seconds("timeout", timeout)
        try:
            core = self._core()
            _run(core, _health.check(core.engine, timeout), timeout)
        except WaxwingError as error:
            return Health(False, str(error))
        return Health(True)

    def publish(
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
                ack = _run(core, core.singles.one(packed, idempotency_key))
            else:
                receipt = self._add(topic, spans.start(topic, record), partition, None)
                ack = receipt.result()

            spans.stored(ack)
            return ack

    def send(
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
        if core.tracer:
            with Spans(core.tracer) as spans:
                receipt = self._add(topic, spans.start(topic, record), partition, sender)
                core.queued_spans.add(receipt, spans.detach())
                return receipt

        return producer.add(topic, record, partition, sender) or self._add(topic, record, partition, sender)

    def _add(self, topic: str, record: Fields, partition: int | None, sender: Sender | None) -> Receipt:
        """Queues a record, as soon as the topic is resolved and the buffer has room."""
        core = self._core()
        deadline = core.engine.deadline()
        while not (receipt := core.producer.add(topic, record, partition, sender)):
            _run(core, core.producer.prepare(topic, deadline))
        return receipt

    def publish_set(self) -> PublishSet:
        """Returns an empty set. Add records to it from any thread, and wait for exactly those."""
        return PublishSet(self._core(), self.send)

    def publish_atomic(self, records: Iterable[Record]) -> list[Ack]:
        """Stores all records or none. They may go to 128 partitions of any topics."""
        core = self._core()
        with Spans(core.tracer) as spans:
            packed = [spans.start_packed(Packed.of_record(record)) for record in records]
            acks = _run(core, core.singles.atomic(packed))
            spans.stored(*acks)
            return acks

    def schedule(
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
            return _run(core, core.singles.schedule(record, when, idempotency_key))

    def list_scheduled(self, *, all: bool = False) -> Iterator[ScheduledRecord]:
        """Iterates over this identity's scheduled records. Listing `all` identities needs the "admin" permission."""
        return self._list(_listing.ScheduledRecords(all))

    def cancel_scheduled(self, id: int) -> None:
        """Removes a scheduled record. NotFoundError says that it was published or canceled before."""
        core = self._core()
        _run(core, _manage.cancel_scheduled(core.engine, id))

    def subscribe(self, topics: str | Sequence[str], **options: Unpack[SubscribeOptions]) -> Subscription:
        """Reads all records of topics or patterns."""
        core = self._core()
        feed = Feed(core.engine, topics, options)
        subscription = Subscription(feed, self)  # If the wait is interrupted, its destructor ends the feed.
        _run(core, feed.open())
        return subscription

    def consume(self, group: str, handler: Callable[[Delivery], object], **options: Unpack[ConsumeOptions]) -> None:
        """Calls the handler for the records of a group, until a signal stops it, or the client is closed.

        If the handler returns, the record is acknowledged. If it raises, it comes again; see Retry, Postpone, Reject.
        Handlers run in threads.
        """
        Member(self._core().engine, group, options).run(handler)

    def open_consumer(self, group: str, **options: Unpack[ConsumerOptions]) -> Consumer:
        """Joins a group, to fetch batches and settle them by hand. Use it with `with`."""
        core = self._core()
        fetcher = Fetcher(core.engine, group, options)
        consumer = Consumer(fetcher, self)  # If the wait is interrupted, its destructor leaves the group.
        _run(core, fetcher.open())
        return consumer

    def request(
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
            return _run(core, request(core.engine, topic, record.blob, timeout), timeout)

    def respond(
        self, pattern: str, handler: Callable[[Request], Data | Response], **options: Unpack[WorkerOptions]
    ) -> None:
        """Responds to requests with what the handler returns. It runs and stops like `consume`."""
        Responder(self._core().engine, pattern, options).run(handler)

    def create_topic(self, name: str, *, exist_ok: bool = False, **settings: Unpack[TopicSettings]) -> TopicInfo:
        """Repeating it with the same settings succeeds. Other settings are a ConflictError.

        With `exist_ok`, only a given `queue` or `compact` must match. An existing topic is never changed.
        """
        core = self._core()
        return _run(core, _manage.create_topic(core.engine, name, exist_ok, settings))

    def describe_topic(self, name: str) -> TopicInfo:
        core = self._core()
        return _run(core, _manage.describe_topic(core.engine, name))

    def list_topics(self, pattern: str = ">") -> Iterator[TopicInfo]:
        """Iterates over the matching topics on which the client has any permission, by name."""
        return self._list(_listing.Topics(pattern))

    def alter_topic(self, name: str, **settings: Unpack[TopicSettings]) -> TopicInfo:
        """Changes only the named settings. With 0 or False, a setting gets its default again."""
        core = self._core()
        return _run(core, _manage.alter_topic(core.engine, name, settings))

    def purge_topic(self, name: str) -> TopicInfo:
        """Deletes all stored records. Settings, offsets, groups and scheduled records stay."""
        core = self._core()
        return _run(core, _manage.purge_topic(core.engine, name))

    def delete_topic(self, name: str) -> None:
        """Removes a topic with its stored and scheduled records."""
        core = self._core()
        _run(core, _manage.delete_topic(core.engine, name))

    def create_group(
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
        return _run(core, _manage.create_group(core.engine, name, topics, start, exist_ok, settings))

    def describe_group(self, name: str) -> GroupInfo:
        core = self._core()
        return _run(core, _manage.describe_group(core.engine, name))

    def list_groups(self) -> Iterator[GroupInfo]:
        """Iterates over the groups that the client may describe or consume, by name."""
        return self._list(_listing.Groups())

    def alter_group(
        self, name: str, topics: str | Sequence[str] | None = None, **settings: Unpack[GroupSettings]
    ) -> GroupInfo:
        """Changes only what is named. With 0 or an empty value, a setting gets its default again."""
        core = self._core()
        return _run(core, _manage.alter_group(core.engine, name, topics, settings))

    def pause_group(self, name: str) -> GroupInfo:
        """Stops deliveries. Members may still settle the records that they hold."""
        core = self._core()
        return _run(core, _manage.pause_group(core.engine, name))

    def resume_group(self, name: str) -> GroupInfo:
        """Ends a pause."""
        core = self._core()
        return _run(core, _manage.resume_group(core.engine, name))

    def delete_group(self, name: str) -> None:
        """Removes a group and its positions. Its members get a NotFoundError."""
        core = self._core()
        _run(core, _manage.delete_group(core.engine, name))

    def list_dead(self, group: str, *, bodies: bool = True) -> Iterator[DeadRecord]:
        """Iterates over a group's dead records. If the policy may hide some, DeniedError comes after the last one."""
        return self._list(_listing.DeadRecords(group, bodies))

    def replay_dead(self, group: str, records: Iterable[DeadRecord]) -> int:
        """Delivers dead records again, to this group only, from attempt 1. Returns how many.

        It skips records that are gone, or that were replayed before.
        """
        return self._change_dead("replay", group, records)

    def purge_dead(self, group: str, records: Iterable[DeadRecord]) -> int:
        """Forgets dead records for good. Returns how many."""
        return self._change_dead("purge", group, records)

    def _change_dead(self, verb: str, group: str, records: Iterable[DeadRecord]) -> int:
        core = self._core()
        change = _manage.DeadChange(verb, group, records)
        while change.items:
            _run(core, change.send_some(core.engine))
        return change.count

    def _list[T](self, listing: _listing.Listing[T]) -> Iterator[T]:
        while listing.more:
            core = self._core()
            yield from _run(core, listing.next_page(core.engine))
        listing.check_complete()

    def close(self, timeout: Duration = CLOSE_SECONDS) -> None:
        """Stops the workers, waits up to `timeout` seconds for queued records, and raises any unread failure.

        Called from a handler, it returns at once, and closing continues in the background.
        """
        if core := self._begin_close(timeout):
            Watchdog(core.engine, timeout).block(core.signal, lambda: core.closed)
            core.queued_spans.end_finished()
            core.producer.raise_unread()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

"""The topics and groups that stand for an application's queues and exchanges, and the routing between them."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import NamedTuple, Unpack

from .._client import Client
from .._config import Options
from .._declared import group_difference
from .._engine import Engine
from .._log import log
from .._manage import GroupInfo, TopicInfo, TopicSettings
from .._process import Core
from ..errors import ConfigError, DeniedError, NotFoundError, RejectedError, UnknownOutcomeError, WaxwingError
from ..records import Record
from ._envelope import Envelope
from ._patience import (
    PatientSingles,
    fail_without_retry,
    in_event_loop,
    is_worker,
    repeat_in_worker,
    require_open_port,
    runs_tasks,
)
from ._priorities import Priorities, require_queue
from ._purge import purge
from ._settings import unsupported
from ._table import Table

_BROADCAST_AGE = timedelta(minutes=5)  # As long as Celery lets a control command wait.
_REVOCATION_AGE = timedelta(days=400)  # Longer than the year for which a task can be delayed.
_DEAD_AGE = timedelta(days=14)
_NAME_BYTES_MAX = 255


class Binding(NamedTuple):
    exchange: str
    kind: str  # The type of the exchange.
    queue: str
    pattern: str

    def key(self) -> str:
        """Returns its key in the table of bindings."""
        return "\t".join(self)

    def matches(self, routing_key: str) -> bool:
        if self.kind != "topic":
            return self.kind == "fanout" or self.pattern == routing_key

        # `matched` has the numbers of words that the pattern so far can stand for.
        words = routing_key.split(".")
        matched = {0}
        for part in self.pattern.split("."):
            if part == "#" and matched:
                matched = set(range(min(matched), len(words) + 1))
            else:
                matched = {n + 1 for n in matched if n < len(words) and part in ("*", words[n])}
        return len(words) in matched


class _Client(Client):
    """Publishing creates no topic. A rule of auto_create would make one that nobody reads or empties."""

    def _core(self) -> Core:
        core = super()._core()
        core.producer.auto_create = False
        core.engine.is_worker = runs_tasks
        return core


class _PatientClient(_Client):
    def _core(self) -> Core:
        core = super()._core()
        if not isinstance(core.singles, PatientSingles):
            core.singles = PatientSingles(core.producer)
        return core


class Namespace:
    """Any number of connections, threads and forked processes may share it."""

    def __init__(self, name: str, options: Options) -> None:
        self.settings = name, options
        self.client = _PatientClient(**options)
        self._event_loop_client = _Client(**options)  # Its writes end at the timeout. It connects at its first use.
        self.revocations = Table(f"{name}.revoked")
        self.priorities = Priorities(self.client)
        self._name = name
        self._bindings = Table(f"{name}.bindings")
        self._unstored: set[Binding] = set()  # This process has declared them, but may not store them.
        self._existing: dict[str, float | None] = {}  # The topics that this process has seen, with `connected_at`.

    @property
    def engine(self) -> Engine:
        return self.client._core().engine

    @property
    def connected_at(self) -> float | None:
        """It changes with each reconnect. What an earlier connection has shown may no longer be true."""
        return self.engine._connected_at

    def queue_topic(self, queue: str) -> str:
        """Returns the name of a shared queue's topic, which is also that of its group."""
        return self._topic("queue", queue)

    def _broadcast_topic(self, exchange: str) -> str:
        return self._topic("broadcast", exchange)

    def _topic(self, kind: str, name: str) -> str:
        topic = f"{self._name}.{kind}.{_escape(name)}"
        if len(topic) > _NAME_BYTES_MAX:
            raise ConfigError(f"the name of topic {topic} has more than {_NAME_BYTES_MAX} bytes; shorten {name!r}")
        return topic

    def _is_known(self, topic: str) -> bool:
        """Whether the present connection has shown the topic."""
        return self.engine.connection is not None and self._existing.get(topic, -math.inf) == self.connected_at

    def _forget(self, *topics: str) -> None:
        for topic in topics:
            self._existing.pop(topic, None)

    def _exists(self, topic: str) -> bool:
        return self._is_known(topic) or self._describe(topic) is not None

    def _describe(self, topic: str) -> TopicInfo | None:
        require_open_port(self.engine)
        try:
            info = self.client.describe_topic(topic)
        except NotFoundError:
            self._forget(topic)
            return None

        self._existing[topic] = self.connected_at
        return info

    def _create_if_missing(self, topic: str, **settings: Unpack[TopicSettings]) -> TopicInfo:
        # Creating needs the right `manage` even if the topic exists. It may have been deleted since the last look.
        self._forget(topic)
        if existing := self._describe(topic):
            return existing

        try:
            info = self.client.create_topic(topic, exist_ok=True, **settings)
        except DeniedError as error:
            raise _missing(f"topic {topic}") from error
        self._existing[topic] = self.connected_at
        return info

    def declare_queue(self, queue: str, max_priority: int | None) -> GroupInfo | None:
        """Creates what a shared queue lacks. Returns its group, unless this identity may only publish."""
        name = self.queue_topic(queue)
        require_queue(self._create_if_missing(name, queue=True))

        group = self._declare_group(name)
        if group and (difference := group_difference(name, {"topics": group.topics}, {"topics": [name]})):
            raise ConfigError(f"declare queue {queue!r}: {difference}", "exists")

        if max_priority is not None:
            self.priorities.declare(name, max_priority, group)
        return group

    def _declare_group(self, name: str) -> GroupInfo | None:
        try:
            return self.client.describe_group(name)
        except DeniedError:
            return None
        except NotFoundError:
            return self._create_group(name)

    def _create_group(self, name: str) -> GroupInfo:
        dead = f"{self._name}.dead"
        try:
            self._create_if_missing(dead, max_age=_DEAD_AGE)
            return self.client.create_group(name, name, dead_letter=dead, exist_ok=True)
        except DeniedError as error:
            raise _missing(f"group {name}") from error

    def purge_queue(self, queue: str, scheduled: int) -> None:
        """Deletes the messages of a queue. `scheduled` says how many of them wait for their eta."""
        name = self.queue_topic(queue)
        purge(self.client, [name, *self.priorities.topics(name)], scheduled)

    def delete_queue(self, queue: str) -> None:
        name = self.queue_topic(queue)
        self._forget(name)
        self.priorities.forget()

        # The queue's own topic comes first, so that a protected queue keeps its priorities and its group.
        for topic in name, *self.priorities.topics(name):
            with suppress(NotFoundError):
                self.client.delete_topic(topic)
        with suppress(NotFoundError):
            self.client.delete_group(name)
        self.unbind(binding for binding in self.bindings() if binding.queue == queue)

    def declare_broadcast(self, exchange: str) -> str:
        """Returns the topic that the private queues of an exchange read. Creates it if it is missing."""
        topic = self._broadcast_topic(exchange)
        if not self._exists(topic):
            with suppress(DeniedError):
                if any(binding.exchange == exchange for binding in self.bindings()):
                    raise _mixed(exchange)
            self._create_if_missing(topic, max_age=_BROADCAST_AGE)
        return topic

    def _is_broadcast(self, exchange: str) -> bool:
        """Most exchanges are not. So it asks for a list, because the broker slows down a client whose requests fail."""
        topic = self._broadcast_topic(exchange)
        is_visible = self._is_known(topic) or any(self.client.list_topics(topic))
        return is_visible and self._exists(topic)

    def bindings(self) -> set[Binding]:
        """Returns the bindings of all shared queues. It asks the cluster, so that no new binding misses a message."""
        require_open_port(self.engine)
        self.engine.submit(self._bindings.refresh(self.engine)).result()
        rows = (key.split("\t", 3) for key in list(self._bindings.entries))
        stored = {Binding(*row) for row in rows if len(row) == 4}

        self._unstored -= stored
        return stored | self._unstored

    def bind(self, binding: Binding) -> None:
        """Binds a shared queue. Senders declare queues, too, but need no right to change the routing of others."""
        try:
            self._store_binding(binding)
        except DeniedError:
            self._unstored.add(binding)

    def require_bindings(self, queue: str) -> None:
        """Raises unless the bindings of a queue are stored. Otherwise its consumer would miss messages."""
        for binding in self._unstored.copy():
            if binding.queue == queue:
                self._store_binding(binding)

    def _store_binding(self, binding: Binding) -> None:
        known = self.bindings()
        if binding in known - self._unstored:
            return
        if self._is_broadcast(binding.exchange):
            raise _mixed(binding.exchange)

        self._create_if_missing(self._bindings.topic)
        self._store(self._bindings, [binding.key()], b"")

    def unbind(self, bindings: Iterable[Binding]) -> None:
        removed = set(bindings)
        self._store(self._bindings, [binding.key() for binding in removed - self._unstored], None)
        self._unstored -= removed

    def _store(self, table: Table, keys: list[str], body: bytes | None) -> None:
        receipts = [self.client.send(table.topic, body, key=key, partition=0) for key in keys]
        for receipt in receipts:
            receipt.result()

    def publish(self, envelope: Envelope, mandatory: bool) -> None:
        """Returns when a majority has stored the message, unless it is an event or a reply of Celery."""
        if envelope.is_event or envelope.is_reply:
            self._send_unconfirmed(envelope)
            return

        try:
            self._send_confirmed(envelope, mandatory)
        except NotFoundError:
            if not envelope.priority:
                raise

            # Nothing was stored. If only the topic of the priority was deleted, the next lower one takes the message.
            self._send_confirmed(envelope, mandatory)

    def _send_confirmed(self, envelope: Envelope, mandatory: bool) -> None:
        require_open_port(self.engine)
        topics = repeat_in_worker(self.engine, partial(self._route, envelope))
        if not topics:
            text = f"no queue takes routing key {envelope.routing_key!r} of exchange {envelope.exchange!r}"
            if mandatory or envelope.is_task:
                raise NotFoundError(f"{text}; declare one, or check the route and your permissions", "not_found")
            log.warning("%s, so a message is dropped, as in AMQP", text)
            return

        # The command reaches only the workers that run now. Later ones read the table.
        revocations = envelope.revocations()
        if revocations:
            repeat_in_worker(self.engine, partial(self._revoke, revocations))

        try:
            self._publish_to(topics, envelope)
        except RejectedError as error:
            if error.code not in ("not_found", "recreated"):
                raise
            self._forget(*topics)
            self.priorities.forget()
            raise NotFoundError(f"topic {' or '.join(topics)} was deleted; declare it again", "not_found") from error

    def _revoke(self, keys: list[str]) -> None:
        self._create_if_missing(self.revocations.topic, max_age=_REVOCATION_AGE)
        self._store(self.revocations, keys, b"")

    def _publish_to(self, topics: list[str], envelope: Envelope) -> None:
        for done, write in enumerate(self._writes(topics, envelope)):
            try:
                repeat_in_worker(self.engine, write)
            except WaxwingError as error:
                if done or isinstance(error, UnknownOutcomeError):
                    fail_without_retry(error)
                raise

    def _writes(self, topics: list[str], envelope: Envelope) -> list[Callable[[], object]]:
        """Returns the calls that store a message in all topics."""
        client = self._event_loop_client if in_event_loop() else self.client
        body = envelope.body
        headers = envelope.record_headers()
        due = envelope.due()
        if due:
            return [partial(client.schedule, topic, body, headers=headers, when=due) for topic in topics]

        # A batch fails at its timeout. So a worker gives each message a request of its own, which it can repeat.
        if len(topics) == 1 and not is_worker():
            return [partial(client.publish, topics[0], body, headers=headers, ttl=envelope.ttl())]

        records = [Record(topic, body, headers=headers, ttl=envelope.ttl()) for topic in topics]
        return [partial(client.publish_atomic, records)]

    def _send_unconfirmed(self, envelope: Envelope) -> None:
        """A worker's event loop must not wait for the disks. Nor may it see an outage, or it gives up its tasks."""
        topic = self._broadcast_topic(envelope.exchange)
        try:
            # Not even after a reconnect may it wait for a lookup. If the topic is gone, `send` finds that out.
            if topic not in self._existing:
                self.declare_broadcast(envelope.exchange)
            self.client._core().producer.kept.add(topic)
            self.client.send(topic, envelope.body, headers=envelope.record_headers())
        except WaxwingError as error:
            if isinstance(error, NotFoundError):
                self._forget(topic)
            log.warning("a message for exchange %r is dropped: %s", envelope.exchange, error)

    def _route(self, envelope: Envelope) -> list[str]:
        """Returns the topics that get a message."""
        exchange = envelope.exchange
        queues = {envelope.routing_key}
        if exchange:
            if envelope.is_command or self._is_known(self._broadcast_topic(exchange)):
                return [self.declare_broadcast(exchange)]

            bindings = [binding for binding in self.bindings() if binding.exchange == exchange]
            if not bindings and self._is_broadcast(exchange):
                return [self._broadcast_topic(exchange)]
            queues = {binding.queue for binding in bindings if binding.matches(envelope.routing_key)}

        topics = [topic for topic in map(self.queue_topic, queues) if self._exists(topic)]
        if envelope.priority:
            return [self.priorities.topic_for(topic, envelope.priority) for topic in topics]
        return topics


def _escape(name: str) -> str:
    """Writes each byte that a topic may not have as `--HH`. A dash before a dash counts, so no two names collide."""
    return re.sub(rb"[^\w.-]|-(?=-)", lambda found: b"--%02x" % found[0][0], name.encode()).decode()


def _missing(what: str) -> DeniedError:
    text = f"{what} does not exist, and this identity may not create it; ask an administrator to declare it"
    return DeniedError(f"{text}, as the guide to Celery shows", "denied")


def _mixed(exchange: str) -> ConfigError:
    return unsupported(f"both shared and exclusive queues on exchange {exchange!r}", "give each kind its own exchange")

"""The methods of an AMQP channel, as kombu calls them."""

from __future__ import annotations

import itertools
import math
import os
import re
import time
import uuid
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, NoReturn, Protocol

from kombu.exceptions import ChannelError
from kombu.message import Message
from kombu.transport import base

from .._consumer import Consumer
from .._log import log
from .._manage import GroupInfo
from .._native import monotonic
from ..errors import NotFoundError
from ._envelope import Envelope
from ._namespace import Binding, Namespace
from ._patience import repeat_in_task, single_timeout
from ._priorities import require_whole_number
from ._private import PrivateQueue
from ._settings import unsupported
from ._shared import Outcome, Prefetch, Received, SharedQueue, received_of

EXCHANGE_TYPES = frozenset(["direct", "topic", "fanout"])

# Only one process reads a queue with such a name, even if it is not declared exclusive. A Broadcast ends with a UUID.
_CONTROL_OR_EVENTS = re.compile(r"\.pidbox$|^celeryev\.")
_UNIQUE = re.compile(r"\.[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$")

_GET_SECONDS = 10  # How long basic_get waits for a message that exists. Nothing is delivered for 5 s after an election.
_BATCH_MAX = 1000  # The most messages of a queue that wait for one read of the revocations.

# For a task without an eta, the stored revocations may be this old. A running worker also hears of them by broadcast.
_REVOCATIONS_SECONDS = 1


class Declared(NamedTuple):
    queue: str
    message_count: int
    consumer_count: int


class Reader:
    """What AMQP calls a consumer: it passes the messages of one queue to a callback."""

    def __init__(
        self, channel: Channel, tag: str, name: str, queue: SharedQueue | PrivateQueue, callback: Any, no_ack: bool
    ) -> None:
        self.channel = channel
        self.name = name
        self.queue = queue
        self._served_at = 0.0
        self._tag = tag
        self._callback = callback
        self._no_ack = no_ack
        self._engine = channel._namespace.engine
        self._cluster = self._engine.cluster
        self._waiting: deque[tuple[Received, float]] = deque()  # With the value for `peek`.

    def rank(self) -> tuple[bool, float]:
        """The lowest is served next. Control commands come first, because they may revoke a task that waits here."""
        return not self.name.endswith(".pidbox"), self._served_at

    def peek(self) -> float | None:
        """Returns the monotonic time up to which revocations must be known for the next message, if there is one."""
        # All deliveries are void then, and queues or bindings may be missing. After this error, Celery declares them.
        if self._engine.cluster != self._cluster:
            raise ConnectionError(f"consume {self.name!r}: the servers are now another cluster; declare it again")

        while len(self._waiting) < _BATCH_MAX:
            received = self.queue.take()
            if not received:
                break

            needed = -math.inf
            if received.envelope and received.envelope.is_task:
                needed = monotonic() - (0 if received.envelope.headers.get("eta") else _REVOCATIONS_SECONDS)
            self._waiting.append((received, needed))

        return self._waiting[0][1] if self._waiting else None

    def deliver(self) -> None:
        try:
            received, _ = self._waiting.popleft()
        except IndexError:  # A signal handler has cancelled the reader.
            return

        if received.may_be_lost():
            received.settle("release")
            return

        self._served_at = monotonic()
        message = self.channel.message_of(received, self._no_ack, consumer_tag=self._tag)
        if message:
            self._callback(message)

    def cancel(self) -> None:
        while self._waiting:
            received, _ = self._waiting.pop()
            received.settle("release")
        self.queue.cancel()


class ChannelOwner(Protocol):
    """What the channels of one connection share. `Transport` implements it."""

    channels: list[Channel]
    exchanges: dict[str, str]
    private: dict[str, PrivateQueue]

    @property
    def namespace(self) -> Namespace: ...
    def delete_private(self, name: str) -> None: ...
    def forget_stale_declarations(self) -> bool: ...
    def wake(self) -> None: ...


class Channel(base.StdChannel):
    """Like any channel of kombu, it is for one thread. But any thread may acknowledge or reject a message."""

    def __init__(self, transport: ChannelOwner, channel_id: int) -> None:
        self.connection: ChannelOwner | None = transport  # kombu takes None to mean that the channel is closed.
        self.channel_id = channel_id
        self.readers: dict[str, Reader] = {}  # By consumer tag.
        self.wake = transport.wake
        self.runs_tasks = False  # A delivery runs a whole task, as with Celery's solo pool.
        self._transport = transport
        self._pid = os.getpid()
        self._prefetch = Prefetch(self.wake)
        self._getters: dict[str, Consumer] = {}  # The members for basic_get, by queue.
        self._tags = itertools.count(1)
        self._unacked: dict[int, Received] = {}  # By delivery tag.

    @property
    def _namespace(self) -> Namespace:
        return self._transport.namespace

    def exchange_declare(
        self, exchange: str, type: str = "direct", passive: bool = False, arguments: Any = None, **_: Any
    ) -> None:
        if type not in EXCHANGE_TYPES:
            raise unsupported(f"the type {type!r} of exchange {exchange!r}", "use direct, topic or fanout")
        if passive:
            raise unsupported(f"the passive exchange {exchange!r}", "declare it; any client may")
        _refuse_arguments(f"exchange {exchange!r}", arguments)

        self._transport.exchanges[exchange] = type

    def exchange_delete(self, exchange: str, if_unused: bool = False, **_: Any) -> None:
        bindings = [binding for binding in self._namespace.bindings() if binding.exchange == exchange]
        if bindings and if_unused:
            raise ChannelError(f"PRECONDITION_FAILED - exchange {exchange!r} is in use", reply_code=406)
        self._namespace.unbind(bindings)

    def exchange_bind(self, *_: Any, **__: Any) -> NoReturn:
        raise unsupported("bindings between exchanges", "bind the queues to both")

    exchange_unbind = exchange_bind

    def flow(self, active: bool) -> NoReturn:
        raise unsupported("flow", "cancel the consumer, or run 'waxwing group pause'")

    @property
    def events(self) -> NoReturn:
        raise unsupported("on_return", "publish with mandatory=True, and catch NotFoundError")

    def prepare_queue_arguments(self, arguments: Any, **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        exclusive: bool = False,
        auto_delete: bool = False,
        arguments: Any = None,
        **_: Any,
    ) -> Declared:
        queue = queue or f"amq.gen.{uuid.uuid4()}"
        private = self._transport.private
        if queue in private:
            return Declared(queue, private[queue].size(), 0)
        if passive:
            return self._describe(queue)

        is_control = _CONTROL_OR_EVENTS.search(queue)
        if exclusive or (auto_delete and (is_control or _UNIQUE.search(queue))):
            # Celery sets the times to clean up. Here the queue ends with its connection, and its topic has a max_age.
            # Celery also gives each Broadcast the maximum priority. But its messages never wait in the broker.
            _refuse_arguments(f"queue {queue!r}", arguments, "x-expires", "x-message-ttl", "x-max-priority")
            private[queue] = PrivateQueue(self.wake)
            return Declared(queue, 0, 0)

        if is_control:
            raise unsupported(f"the durable queue {queue!r}", "turn off control_queue_durable and event_queue_durable")
        if auto_delete:
            what = f"the shared auto_delete queue {queue!r}, which rpc:// and worker_direct need"
            raise unsupported(what, "use a durable queue, or another result backend")
        if (arguments or {}).get("x-queue-type") == "stream":
            raise unsupported(f"the stream queue {queue!r}", "subscribe to a topic with waxwing_mq.Client")
        _refuse_arguments(f"queue {queue!r}", arguments, "x-queue-type", "x-max-priority")

        max_priority = (arguments or {}).get("x-max-priority")
        if max_priority is not None:
            require_whole_number(f"the maximum priority of queue {queue!r}", max_priority)

        engine = self._namespace.engine
        with single_timeout(engine):
            group = repeat_in_task(engine, partial(self._namespace.declare_queue, queue, max_priority))
        return _declared(queue, group)

    def _describe(self, queue: str) -> Declared:
        return _declared(queue, self._group_of(queue))

    def _group_of(self, queue: str) -> GroupInfo:
        try:
            return self._namespace.client.describe_group(self._namespace.queue_topic(queue))
        except NotFoundError as error:
            raise ChannelError(f"NOT_FOUND - no queue {queue!r}: {error}", reply_code=404) from error

    def queue_bind(self, queue: str, exchange: str, routing_key: str = "", arguments: Any = None, **_: Any) -> None:
        _refuse_arguments(f"the binding of queue {queue!r}", arguments)
        kind = self._transport.exchanges.get(exchange)
        if not kind:
            raise unsupported(f"binding to the undeclared exchange {exchange!r}", "declare it; any client may")
        if "\t" in exchange + queue:
            raise unsupported(f"a tab in the names {exchange!r} and {queue!r}", "rename them")

        binding = Binding(exchange, kind, queue, routing_key or "")
        if queue in self._transport.private:
            self._transport.private[queue].bind(self._namespace, binding)
        else:
            with single_timeout(self._namespace.engine):
                repeat_in_task(self._namespace.engine, partial(self._namespace.bind, binding))

    def queue_unbind(self, queue: str, exchange: str, routing_key: str = "", **_: Any) -> None:
        bindings = {Binding(exchange, kind, queue, routing_key or "") for kind in EXCHANGE_TYPES}
        if queue in self._transport.private:
            self._transport.private[queue].bindings -= bindings
        else:
            self._namespace.unbind(bindings & self._namespace.bindings())

    def queue_purge(self, queue: str, **_: Any) -> int:
        if queue in self._transport.private:
            return self._transport.private[queue].purge()

        group = self._group_of(queue)
        count = _declared(queue, group).message_count + group.scheduled
        if count or group.incomplete:
            self._namespace.purge_queue(queue, group.scheduled)
        return count

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        if if_unused or if_empty:
            found = self.queue_declare(queue, passive=True)
            if (if_unused and found.consumer_count) or (if_empty and found.message_count):
                raise ChannelError(f"PRECONDITION_FAILED - queue {queue!r} is in use or not empty", reply_code=406)

        is_private = queue in self._transport.private
        for tag in [tag for tag, reader in self.readers.items() if reader.name == queue]:
            self.basic_cancel(tag)
        if queue in self._getters:
            self._getters.pop(queue).close()

        if is_private:
            self._transport.delete_private(queue)
        else:
            self._namespace.delete_queue(queue)

    def after_reply_message_received(self, queue: str) -> None:
        self._transport.delete_private(queue)

    def prepare_message(
        self,
        body: bytes | str,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> Envelope:
        if priority is not None:
            require_whole_number("the priority", priority)

        # This is kombu's last call before it declares the entities of a message.
        self._transport.forget_stale_declarations()

        properties = dict(properties or {})
        if priority is not None:
            properties["priority"] = priority

        data = body.encode() if isinstance(body, str) else body
        return Envelope(data, content_type, content_encoding, headers or {}, properties)

    def basic_publish(
        self,
        message: Envelope,
        exchange: str = "",
        routing_key: str = "",
        mandatory: bool = False,
        immediate: bool = False,
        timeout: float | None = None,
        confirm_timeout: float | None = None,
    ) -> None:
        if immediate:
            raise unsupported("immediate", "give the message an expiration")
        if timeout is not None or confirm_timeout is not None:
            raise unsupported("a timeout for one publish", "set timeout in broker_transport_options")

        message.exchange = exchange or ""
        message.routing_key = routing_key or ""
        message.sent = time.time()
        try:
            with single_timeout(self._namespace.engine):
                self._namespace.publish(message, mandatory)
        except NotFoundError as error:
            # The client has reconnected during this send. After a connection error, kombu declares and sends again.
            were_stale = self._transport.forget_stale_declarations()
            if were_stale:
                raise ConnectionError(f"after a reconnect: {error}") from error
            raise

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, a_global: bool = False) -> None:
        """Limits the unacknowledged messages of all shared queues together, whatever `a_global` says."""
        if prefetch_size:
            raise unsupported("prefetch_size", "use prefetch_count")
        self._namespace.engine.soon(self._prefetch.set_limit, prefetch_count)

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Any, consumer_tag: str = "", arguments: Any = None, **_: Any
    ) -> str:
        _refuse_arguments(f"the consumer of queue {queue!r}", arguments)
        source: SharedQueue | PrivateQueue
        if queue in self._transport.private:
            source = self._transport.private[queue]
            if not source.bindings:
                raise unsupported(f"the exclusive queue {queue!r} without an exchange", "bind it to a named one")
        else:
            self._namespace.require_bindings(queue)
            group = self._namespace.queue_topic(queue)
            self._namespace.priorities.warn_of_unreachable(group)
            source = SharedQueue(self._namespace.engine, group, self._prefetch)
            source.engine.submit(source.open()).result()

        tag = consumer_tag or str(uuid.uuid4())
        self.readers[tag] = Reader(self, tag, queue, source, callback, no_ack)
        self.wake()
        return tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """It never waits, because Celery also calls it in a signal handler."""
        reader = self.readers.pop(consumer_tag, None)
        if reader:
            reader.cancel()
            self._transport.delete_private(reader.name)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Message | None:
        private = self._transport.private.get(queue)
        while True:
            received, left = (private.take(), private.size()) if private else self._fetch(queue)
            if not received:
                return None

            message = self.message_of(received, no_ack, message_count=left)
            if message:
                return message

    def _fetch(self, queue: str) -> tuple[Received | None, int]:
        """Returns the next message, and about how many wait behind it."""
        if queue in self._getters:
            self._getters[queue].flush()  # A message that was just requeued must count as waiting.
        group = self._group_of(queue)
        waiting = _declared(queue, group).message_count

        if queue not in self._getters:
            self._getters[queue] = self._namespace.client.open_consumer(group.name)
        getter = self._getters[queue]

        # The broker replaces each settled message at once. A more urgent one may have been sent since then.
        if group.settings.get("ranks"):
            waiting += self._namespace.engine.submit(getter._fetcher.return_buffered()).result()

        jobs = getter.fetch(1, _GET_SECONDS if waiting else 0)
        return received_of(jobs[0]) if jobs else None, max(waiting - 1, 0)

    def message_of(self, received: Received, no_ack: bool, **delivery_info: Any) -> Message | None:
        """Returns the message for the program. A record of another format is rejected, so that it stops no worker."""
        envelope = received.envelope
        if not envelope:
            log.error("%r from %s is rejected: it is not a kombu message", received.record, received.record.publisher)
            received.settle("reject")
            return None

        envelope.mark_if_revoked(self._namespace.revocations)
        tag = next(self._tags)
        if no_ack:
            received.settle("ack")
        else:
            self._unacked[tag] = received

        route = {"exchange": envelope.exchange, "routing_key": envelope.routing_key}
        return Message(
            envelope.body,
            channel=self,
            delivery_tag=tag,
            delivery_info={**delivery_info, **route, "delivery_tag": tag, "redelivered": received.redelivered},
            content_type=envelope.content_type,
            content_encoding=envelope.content_encoding,
            headers=envelope.headers,
            properties=envelope.properties,
        )

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        """It does not wait. The member holds the record, and repeats the ack until a majority has stored it."""
        tags = [tag for tag in list(self._unacked) if tag <= delivery_tag] if multiple else [delivery_tag]
        self._settle(tags, "ack")

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        self._settle([delivery_tag], "requeue" if requeue else "reject")

    def basic_recover(self, requeue: bool = False) -> None:
        if not requeue:
            raise unsupported("recover without requeue", "pass requeue=True")
        self._settle(list(self._unacked), "requeue")

    def _settle(self, tags: list[int], outcome: Outcome) -> None:
        if not self.connection:
            raise ConnectionError(f"{outcome}: the channel is closed, so the message is delivered again")

        for tag in tags:
            received = self._unacked.pop(tag, None)
            if received:
                received.settle(outcome)

    def received(self, delivery_tag: int) -> Received | None:
        """Returns a message that is not settled yet."""
        return self._unacked.get(delivery_tag)

    def settle_if_open(self, delivery_tag: int, outcome: Outcome) -> None:
        """Only the first outcome of a message counts."""
        with suppress(ConnectionError):
            self._settle([delivery_tag], outcome)

    def await_outcomes(self) -> None:
        for member in self._prefetch.members.copy():
            member.await_outcomes()

    def release_if_lost(self, delivery_tag: int) -> bool:
        """Gives a message back if it may have gone to another consumer. Returns whether the caller must drop it."""
        if not self.connection:
            return True

        received = self._unacked.get(delivery_tag)
        if not received or not received.may_be_lost():
            return False

        self._settle([delivery_tag], "redeliver")
        return True

    def close(self) -> None:
        """Waits until the acknowledgements are stored, and gives all other messages back."""
        if not self.connection:
            return

        self._transport.channels.remove(self)
        if self._pid != os.getpid():  # A forked child closes the connections that it has inherited.
            self.connection = None
            return

        for tag in list(self.readers):
            self.basic_cancel(tag)
        self._settle(list(self._unacked), "redeliver")
        self.connection = None

        for member in self._prefetch.members.copy():
            member.close()
        while self._getters:
            _, getter = self._getters.popitem()
            getter.close()


def _declared(queue: str, group: GroupInfo | None) -> Declared:
    if not group:
        return Declared(queue, 0, 0)
    return Declared(queue, max(group.pending - group.in_flight, 0), group.members)


def _refuse_arguments(what: str, arguments: dict[str, Any] | None, *harmless: str) -> None:
    names = sorted(set(arguments or ()) - set(harmless))
    if names:
        advice = "remove it; limits and dead letters are settings of topics and groups"
        raise unsupported(f"{', '.join(names)} for {what}", advice)

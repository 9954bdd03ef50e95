"""A connection of kombu: it opens channels, and delivers their messages in the program's thread."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import weakref
from contextlib import suppress
from importlib import metadata
from typing import Any, Self

from kombu.transport import base

from .._config import Options
from .._engine import Engine
from .._internals import CELERY_PARTS, celery_release, require, task_buckets
from .._log import log
from .._native import Lock
from .._process import CLOSE_SECONDS
from .._signal import Signal
from ..errors import RefusedError, UnavailableError, UnknownOutcomeError, WaxwingError
from ._channel import EXCHANGE_TYPES, Channel, Reader
from ._namespace import Namespace
from ._patience import SENDER_TIMEOUT_SECONDS, TimedOut, connect, is_worker, patience_for
from ._private import PrivateQueue
from ._settings import settings_of, transport_options_of

_BURST_MAX = 100  # The most messages that are delivered before the event loop does its other work.
_REREAD_SECONDS = 1  # The pause after the revocations could not be read.


class _Namespaces:
    """Celery opens a dozen connections in a process. Those with the same settings share a namespace and its client."""

    def __init__(self) -> None:
        self._users: weakref.WeakKeyDictionary[Transport, Namespace] = weakref.WeakKeyDictionary()
        self._locks: dict[int, Lock] = {}  # One for each process ID, since a fork may copy a lock that is held.
        self._unreachable: Namespace | None = None  # It is kept, so that the next attempt continues its outage.

    def acquire(self, user: Transport, name: str, options: Options) -> Namespace:
        with self._locks.setdefault(os.getpid(), Lock()):
            known = [*self._users.values(), self._unreachable]
            equal = [namespace for namespace in known if namespace and namespace.settings == (name, options)]
            self._users[user] = equal[0] if equal else Namespace(name, options)
            return self._users[user]

    def release(self, user: Transport, unreachable: bool = False) -> None:
        """After its last user, a client sends the events that are left, and closes in the background."""
        with self._locks.setdefault(os.getpid(), Lock()):
            namespace = self._users.pop(user, None)
            if unreachable:
                namespace, self._unreachable = self._unreachable, namespace
            elif namespace is self._unreachable:
                self._unreachable = None
            is_used = namespace in [*self._users.values(), self._unreachable]

        if namespace and not is_used:
            namespace.client._begin_close(CLOSE_SECONDS)


_namespaces = _Namespaces()


class Transport(base.Transport):
    """Connects kombu to Waxwing.

    The client reconnects by itself, and consumers see no error meanwhile. Otherwise Celery would close its channels,
    and the tasks that are running would be delivered again.
    """

    driver_type = "waxwing"
    driver_name = "waxwing-mq"
    can_parse_url = True
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)

    # kombu retries these, in places for ever. So a missing right is not among them. Declarations can be
    # repeated after an unknown outcome; a send raises another error then.
    recoverable_connection_errors: Any = (
        *base.Transport.connection_errors,
        ConnectionError,
        RefusedError,
        UnavailableError,
        UnknownOutcomeError,
    )

    # A consumer starts again after any of these.
    connection_errors: Any = (*recoverable_connection_errors, TimedOut)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)  # type: ignore[no-untyped-call]
        self.channels: list[Channel] = []
        self.exchanges = {f"amq.{kind}": kind for kind in EXCHANGE_TYPES}  # The types of the declared exchanges.
        self.private: dict[str, PrivateQueue] = {}
        self._namespace: Namespace | None = None
        self._declared_at: float | None = None  # The namespace's `connected_at` for which kombu's declarations hold.
        self._channel_ids = itertools.count(1)
        self._signal = Signal()
        self._waker: _Waker | None = None
        self._refreshing = False  # The engine is reading the revocations.
        self._error: Exception | None = None  # Why that has failed.

    def driver_version(self) -> str:
        return metadata.version("waxwing-mq")

    def establish_connection(self) -> Self:
        if is_worker():
            require(CELERY_PARTS, celery_release())

        settings: Any = self.client
        settings.transport_options = transport_options_of(settings)
        name, options = settings_of(settings)
        if not is_worker():
            options.setdefault("timeout", SENDER_TIMEOUT_SECONDS)
        namespace = _namespaces.acquire(self, name, options)

        try:
            connect(namespace.engine, settings.connect_timeout)
        except BaseException as error:
            _namespaces.release(self, unreachable=isinstance(error, UnavailableError))
            raise

        self._namespace = namespace
        self._declared_at = namespace.connected_at
        return self

    def close_connection(self, connection: object) -> None:
        for channel in self.channels.copy():
            channel.close()
        for queue in list(self.private):
            self.delete_private(queue)
        self.unregister_from_event_loop(connection, None)
        self._namespace = None
        _namespaces.release(self)

    @property
    def namespace(self) -> Namespace:
        """Raises ConnectionError once the connection is closed, so that kombu opens another."""
        if not self._namespace:
            raise ConnectionError("the connection to Waxwing is closed")
        return self._namespace

    def create_channel(self, connection: object) -> Channel:
        channel = Channel(self, next(self._channel_ids))
        self.channels.append(channel)
        return channel

    def close_channel(self, connection: Channel) -> None:
        connection.close()

    def delete_private(self, name: str) -> None:
        queue = self.private.pop(name, None)
        if queue:
            queue.cancel()

    def forget_stale_declarations(self) -> bool:
        """kombu declares an entity once for each connection, and sees no reconnect. Returns whether there was one."""
        connected_at = self.namespace.connected_at
        if connected_at == self._declared_at:
            return False

        connection: Any = self.client
        connection.declared_entities.clear()
        self._declared_at = connected_at
        return True

    def wake(self) -> None:
        """Makes the program's thread look for messages. Any thread may call it."""
        self._signal.notify()
        waker = self._waker
        if waker:
            waker.wake()

    def drain_events(self, connection: object, timeout: float | None = None, **_: Any) -> None:
        """Delivers one message. Raises TimeoutError, which is socket.timeout, after `timeout` seconds."""
        self._signal.block(self._next_reader, timeout)
        reader = self._next_reader()
        if not reader:
            raise TimeoutError("no message has arrived in time")
        reader.deliver()

    def _next_reader(self) -> Reader | None:
        """Returns the reader whose message is next. It never waits for the broker."""
        namespace = self.namespace
        if self._error:
            error = self._error
            self._error = None
            raise error

        ready = []
        for reader in [reader for channel in self.channels for reader in list(channel.readers.values())]:
            needed = reader.peek()
            if needed is None:
                continue

            if needed <= namespace.revocations.complete_at:
                ready.append(reader)
            elif not self._refreshing:
                self._refreshing = True
                namespace.engine.submit(self._read_revocations(namespace))
        return min(ready, key=Reader.rank, default=None)

    async def _read_revocations(self, namespace: Namespace) -> None:
        try:
            await namespace.revocations.refresh(namespace.engine)
        except Exception as error:
            if isinstance(error, WaxwingError) and patience_for(error) != "none":
                log.warning("tasks wait until the revocations can be read: %s", error)
                await asyncio.sleep(_REREAD_SECONDS)
            else:
                self._error = error
        finally:
            self._refreshing = False
            self.wake()

    def register_with_event_loop(self, connection: object, loop: Any) -> None:
        self.unregister_from_event_loop(connection, loop)
        self._waker = _Waker(self.namespace.engine, loop)
        loop.add_reader(self._waker.readable, self._on_woken, self._waker)
        self.wake()

    def unregister_from_event_loop(self, connection: object, loop: object) -> None:
        waker = self._waker
        self._waker = None
        if waker:
            waker.close()

    def _on_woken(self, waker: _Waker) -> None:
        waker.reset()
        has_more = True
        try:
            for _ in range(_BURST_MAX):
                reader = self._next_reader() if self._namespace else None  # A callback may close the connection.
                if not reader:
                    has_more = False
                    break

                reader.deliver()
                if reader.channel.runs_tasks:  # The worker must look for a shutdown before each task.
                    break
        finally:
            if has_more:
                self.wake()


def check_consumer(sender: Any, **_: Any) -> None:
    """Handles Celery's signal `worker_ready`. It ends a worker whose consumer lacks a part that each task needs."""
    if not isinstance(sender.connection.transport, Transport):
        return

    try:
        task_buckets(sender)
    except ImportError as error:
        raise SystemExit(f"ImportError: {error}") from error  # Celery only logs other errors of a signal's handler.


class _Waker:
    """Wakes kombu's event loop from the engine's thread."""

    def __init__(self, engine: Engine, loop: Any) -> None:
        self.readable, self._writable = socket.socketpair()
        self.readable.setblocking(False)
        self._writable.setblocking(False)
        self._engine = engine
        self._loop = loop
        self._woken = False  # Saves a system call for each further message.

    def wake(self) -> None:
        if not self._woken:
            self._woken = True
            with suppress(OSError):
                self._writable.send(b"\0")

    def reset(self) -> None:
        """The event loop calls it before it looks for messages."""
        with suppress(BlockingIOError):
            self.readable.recv(64)
        self._woken = False

    def close(self) -> None:
        if self._engine.pid != os.getpid():  # A forked child shares the loop's epoll instance with its parent.
            return

        if self.readable.fileno() in self._loop.readers:
            self._loop.remove(self.readable)

        # The engine may be about to write. The number of a closed socket could by then belong to another file.
        self._engine.soon(self._writable.close)
        self._engine.soon(self.readable.close)

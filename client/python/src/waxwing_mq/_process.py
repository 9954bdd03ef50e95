"""The life of a client in one process: it starts at the first use, and ends at exit at the latest."""

from __future__ import annotations

import asyncio
import atexit
import os
import sys
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Unpack, cast

from ._config import Options, checked, resolve
from ._connection import Session
from ._engine import Engine, State
from ._producer import Producer
from ._signal import Signal
from ._single import Singles
from ._spans import QueuedSpans
from ._wire import seconds
from ._worker import handling
from .errors import ClosedError
from .records import Duration

CLOSE_SECONDS = 5


class Core:
    """The engine and the producers of a client in one process. A forked child gets a Core of its own."""

    def __init__(self, options: Options) -> None:
        self.engine = Engine(resolve(options))
        self.producer = Producer(self.engine)
        self.singles = Singles(self.producer)
        self.tracer = self.engine.config.tracer
        self.queued_spans = QueuedSpans(self.producer)
        self.signal = Signal()
        self.closed = False
        self._closing: asyncio.Task[None] | None = None
        _cores.add(self)

        # A child of multiprocessing exits without running the atexit functions.
        multiprocessing = sys.modules.get("multiprocessing")
        if multiprocessing and multiprocessing.parent_process():
            multiprocessing.util.Finalize(None, _close_all, exitpriority=0)

    async def session(self) -> Session:
        if connection := await self.engine.connected(self.engine.deadline()):
            return connection.session
        raise self.engine.give_up("connect")

    def close(self, timeout: float = CLOSE_SECONDS, grace: float | None = None) -> None:
        """Starts closing, and does not wait. Any thread may call it."""
        self.engine.soon(self._start_closing, timeout, grace)

    def _start_closing(self, timeout: float, grace: float | None) -> None:
        self._closing = self._closing or self.engine.spawn(self._close(timeout, grace))

    async def _close(self, timeout: float, grace: float | None) -> None:
        try:
            await asyncio.gather(*(stream.stop(grace) for stream in self.engine.streams.values()))

            self.producer.closing = True  # Only now, because handlers may publish.
            self.producer.room.notify()
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await self.producer.drain()
                    await self.singles.drain()

            await self.engine.shut_down()
        finally:
            self.closed = True
            _cores.discard(self)
            self.signal.notify()


class BaseClient:
    def __init__(self, **options: Unpack[Options]) -> None:
        """Touches neither files nor the network, so a module can create its client when it is imported."""
        self._options = cast(Options, checked(options, Options))
        self._cores: dict[int, Core] = {}  # By process ID.
        self._closed = False
        if not self._options.get("servers") and not self._options.get("context"):
            _default_clients[id(self)] = self

    @property
    def state(self) -> State:
        """The state of the connection in this process. Reading it sends nothing; `health` asks the cluster.

        It is "idle" before the first use. With "refused", the client waits for the next call before it tries again.
        """
        if self._closed:
            return "closed"

        core = self._cores.get(os.getpid())
        return core.engine.state if core else "idle"

    def _core(self) -> Core:
        """Returns the Core of this process. It is created at the first use, and again after a fork."""
        core = self._cores.get(os.getpid())
        if core:
            return core
        if self._closed:
            raise ClosedError("the client is closed")

        # With a lock, a signal handler or a destructor could wait for its own thread. So callers race, and one wins.
        new = Core(self._options)
        core = self._cores.setdefault(os.getpid(), new)
        if core is not new or self._closed:
            new.close()
        else:
            # A client that is garbage collected closes itself. At exit, _close_all does that instead.
            weakref.finalize(self, core.close).atexit = False
        return core

    def _begin_close(self, timeout: Duration) -> Core | None:
        """Starts closing. Returns the Core that the caller must wait for, if there is one."""
        timeout = seconds("timeout", timeout, zero=True)
        self._closed = True
        core = self._cores.get(os.getpid())
        if not core:
            return None

        core.close(timeout)

        # Closing waits for the workers' handlers, and for the engine.
        would_deadlock = handling.get() is core.engine or core.engine.waits_for_caller()
        return None if would_deadlock else core


_cores: set[Core] = set()  # A forked child also keeps its parent's cores here, so that their destructors never run.

# The clients whose servers come from the environment, by id(), because a subclass may have no hash.
_default_clients: weakref.WeakValueDictionary[int, BaseClient] = weakref.WeakValueDictionary()


@contextmanager
def restarted_default_clients() -> Iterator[None]:
    """Makes clients without `servers` or `context` read the environment again. Afterwards, they are as before.

    So a client that a module has created at its import can use another broker in each test.
    """
    before = [(client, client._cores, client._closed) for client in _default_clients.values()]
    _reset_default_clients()
    try:
        yield
    finally:
        _close_now([core for client in _default_clients.values() for core in client._cores.values()])
        _reset_default_clients()
        for client, cores, closed in before:
            client._cores = cores
            client._closed = closed


def _reset_default_clients() -> None:
    for client in _default_clients.values():
        client._cores = {}
        client._closed = False


@atexit.register
def _close_all() -> None:
    """Sends the buffered records at exit. The producer logs the records that are left."""
    _close_now(list(_cores.copy()))


def _close_now(cores: list[Core]) -> None:
    """Closes those of this process, without a grace for their handlers."""
    cores = [core for core in cores if core.engine.pid == os.getpid()]
    for core in cores:
        core.close(grace=0)
    for core in cores:
        core.signal.block(lambda core=core: core.closed, 3 * CLOSE_SECONDS)  # type: ignore[misc]
        core.engine.log_thread.signal.block(core.engine.log_thread.is_idle, CLOSE_SECONDS)


def _drop_inherited_sockets() -> None:
    """Replaces the parent's sockets with the null device in a forked child, without sending anything.

    Otherwise the child would keep its parent's connection open after the parent has died.
    """
    with open(os.devnull) as null:
        for core in _cores:
            for connection in core.engine.connections:
                if hasattr(connection, "transport") and not connection.transport.is_closing():
                    os.dup2(null.fileno(), connection.transport.get_extra_info("socket").fileno(), inheritable=False)
            core.engine.connections.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_drop_inherited_sockets)

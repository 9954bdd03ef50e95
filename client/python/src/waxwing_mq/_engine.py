"""The thread that owns a client's connection: dialing, failover, renewal, retries and closing.

The application's code never runs here. So a blocked handler or event loop delays neither pings nor leases.
"""

from __future__ import annotations

import asyncio
import contextvars
import itertools
import os
import random
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Literal, Protocol

from . import _wire as wire
from ._config import Config, Server
from ._connection import TICK, Connection
from ._internals import is_held
from ._log import LogThread, log
from ._loop import Loop
from ._native import Lock, monotonic, start_thread, thread_id
from ._outage import Outage
from ._pending import Pending
from ._round import Round
from ._servers import Servers
from ._signal import Signal, ticked
from ._tls import Credentials, stamp
from ._wire import Fields
from .errors import ClosedError, ConfigError, Failure, RefusedError, UnavailableError, WaxwingError, unknown
from .records import Duration

State = Literal["idle", "connecting", "connected", "reconnecting", "refused", "closed"]

_DIAL_SECONDS = 5

# A replaced connection stays open for at most this long. It is the longest timeout of a request to a responder.
_RETIRE_SECONDS = 300


def backoff(failures: int, most: float = 1) -> float:
    """Returns the seconds to wait before a retry: from 50 ms, doubled for each failure up to `most`, with jitter."""
    return min(0.05 * 2.0 ** min(failures, 10), most) * random.uniform(0.5, 1)


def retry_pause(failures: int, last: Failure | None) -> float:
    """Returns the backoff after a refusal. It is shorter for a full queue, which may have room at any moment."""
    return backoff(failures, 0.5 if last and last.code == "overloaded" else 1)


class OpenStream(Protocol):
    """What the engine needs of a subscription, a group member or a responder. `Stream` implements it."""

    what: str

    def attach(self) -> None: ...
    def detach(self) -> None: ...
    def tick(self) -> None: ...
    def on_push(self, connection: Connection, kind: int, fields: Fields) -> None: ...
    async def stop(self, grace: float | None) -> None: ...
    def end(self, error: BaseException | None) -> None: ...


class Engine:
    """Runs the client's own event loop. Other threads only call `soon` and `submit`, and read attributes."""

    __slots__ = ("__dict__", "_closing")  # See Lock.

    def __init__(self, config: Config) -> None:
        self.config = config
        self.pid = os.getpid()
        self._stamp = stamp(config)
        self._reload_error = ""  # The last error of reloading the certificate, so that it is logged only once.
        self._credentials = Credentials(config)
        self._fallback: Credentials | None = None  # The last certificate that has worked, with the newest roots.

        self.connection: Connection | None = None
        self.connections: set[Connection] = set()  # Includes connections that are being opened or retired.
        self.streams: dict[int, OpenStream] = {}
        self.stream_ids = itertools.count(1)
        self.changed = Signal()
        self.problem = "no broker has responded"  # The explanation that a call gives if it times out.
        self.refusal: RefusedError | None = None  # Why dialing has stopped. The next call starts it again.

        self.frame_bytes = self.record_bytes = self.batch_bytes = 0  # The broker's limits, from WELCOME.
        self.throttled_until = 0.0  # Until this time the broker throttles publishes, so they do not time out.
        self.is_worker: Callable[[], bool] = lambda: False  # The process runs jobs that another one receives.
        self.on_tick: Callable[[], None] = lambda: None
        self.on_change: Callable[[], None] = lambda: None
        self.closed = False
        self._closing = Lock()  # Nothing is submitted once closed is set.
        self.locks = {self._closing}  # The locks that this thread shares with the program's threads.
        self.ticks = 0  # Shows waiting callers that this thread runs.

        self._servers = Servers(config.servers)
        self._fences: dict[str, Fields] = {}  # FENCE statements, by the ID of the replaced cluster.
        self._dialing: asyncio.Task[None] | None = None
        self._failures = 0
        self._skip_pause = False  # A caller waits for the result of the next round.
        self._closed_rounds = 0  # How many rounds have found all ports closed.
        self._closed_since: float | None = None
        self._outage = Outage()
        self._connected_at: float | None = None
        self._tasks: set[asyncio.Task[Any]] = set()

        self._thread_id: int | None = None
        self._context = contextvars.Context()  # That of a caller would live for as long as the connection.
        self.loop = self._context.run(Loop)
        self.log_thread = LogThread()
        self.soon(self._tick)

        # As a greenlet, the loop would seem to run in all other greenlets too, and Django would refuse their queries.
        start_thread("waxwing", self._run, native=True)

    def _run(self) -> None:
        self._thread_id = thread_id()
        with self.log_thread.attached():
            self.loop.run_forever()
            self.loop.close()
        self._thread_id = None

    def waits_for_caller(self) -> bool:
        """Whether the caller is a signal handler or a destructor that has interrupted this thread or holds its lock."""
        return self._thread_id == thread_id() or any(map(is_held, self.locks.copy()))

    def soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Calls a function in the engine's thread. Does nothing in a forked child, where that thread does not exist."""
        if self.pid == os.getpid():
            with suppress(RuntimeError):  # The loop is closed.
                self.loop.call_soon_threadsafe(function, *arguments, context=self._context)

    def submit[T](self, work: Coroutine[Any, Any, T], timeout: Duration | None = None) -> Pending[T]:
        """Starts work from any thread. Pass `timeout` if the work limits itself to another time than the client's."""
        with self._closing:
            if self.closed:
                work.close()
                raise ClosedError("the client is closed")
            return Pending(self, work, timeout)

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Starts a task and keeps a reference to it, because the event loop has only a weak one."""
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _tick(self) -> None:
        self.loop.call_later(TICK, self._tick)
        self.ticks += 1
        ticked.notify()
        if self.ticks % 4 == 0:  # Once a second.
            self._reload()

        for connection in list(self.connections):
            if hasattr(connection, "session"):  # WELCOME has arrived. Until then, the timeout in _open applies.
                connection.tick(bool(self.streams))
        for stream in list(self.streams.values()):
            stream.tick()
        self.on_tick()

    def _reload(self) -> None:
        """Loads the certificate files if they have changed, and replaces the connection if their content has."""
        now = stamp(self.config)
        if now == self._stamp:
            return

        try:
            credentials = Credentials(self.config)
            fallback = self._fallback and self._fallback.with_roots_of(credentials)
        except ConfigError as error:
            # The new stamp is not stored, so the next call tries again.
            if str(error) != self._reload_error:
                log.warning("the previous certificate stays in use: %s", error)
            self._reload_error = str(error)
            return

        self._stamp = now
        self._reload_error = ""
        if credentials.texts != self._credentials.texts:
            self._credentials = credentials
            self._fallback = fallback
            if self.connection:
                self.dial()

    def dial(self) -> None:
        """Starts to connect, unless there is a connection with the newest certificate."""
        is_dialing = self._dialing and not self._dialing.done()
        if not self.closed and not self._is_current() and not is_dialing:
            self.refusal = None
            self._dialing = self.spawn(self._dial_loop())

    @property
    def state(self) -> State:
        if self.closed:
            return "closed"
        if self.connection:
            return "connected"
        if self.refusal:
            return "refused"
        if self._connected_at is not None:
            return "reconnecting"
        return "connecting" if self._dialing else "idle"

    def _is_current(self) -> bool:
        return self.connection is not None and self.connection.credentials is self._credentials

    async def _dial_loop(self) -> None:
        while not self._is_current():
            # The first pauses are short, because a member of a group has only 5 s to come back.
            if self._failures:
                pause = backoff(self._failures, 1 if self._failures < 12 else 5)
                await self.changed.wait(lambda: self._skip_pause, pause)
            self._skip_pause = False
            self._failures += 1

            self._reload()
            refusal = await self._dial_each()
            if refusal and not self.connection:  # While the old connection works, a refused renewal ends nothing.
                self.refusal = refusal
                for stream in list(self.streams.values()):
                    stream.end(RefusedError(f"{stream.what}: {refusal}", refusal.code))
                self._notify()
                return

    async def _dial_each(self) -> RefusedError | None:
        """Tries each address. Returns a refusal if waiting cannot help."""
        servers = self._servers
        attempts = Round(servers.configured, servers.learned(), servers.look_up, self._connect, backoff, self._note)
        began = monotonic()
        await attempts.run()

        is_closed = attempts.all_ports_closed and not attempts.connected
        self._closed_since = (self._closed_since or began) if is_closed else None
        if attempts.connected:
            return None

        self._outage.lasts(self.problem, attempts.has_refusals)
        if is_closed:
            self._closed_rounds += 1
            self.changed.notify()

        # If TLS has worked before, a renewed certificate may repair it.
        return attempts.refusal(tls_is_final=self._connected_at is None)

    def _note(self, problem: str) -> None:
        self.problem = problem

    async def _connect(self, server: Server, address: str) -> None:
        """Connects to one address. If the broker refuses a new certificate, the last one that has worked is used."""
        credentials = self._credentials
        try:
            connection = await self._open(server, address, credentials)
        except RefusedError as refusal:
            can_fall_back = self._fallback is not credentials and refusal.code in ("", "expired", "identity")
            if self.connection or not self._fallback or not can_fall_back:
                raise

            try:
                connection = await self._open(server, address, self._fallback)
            except Exception as error:
                raise refusal from error
            log.warning("the previous certificate stays in use: %s", refusal)

        self._adopt(connection)

    async def _open(self, server: Server, address: str, credentials: Credentials) -> Connection:
        """Connects to one address, waits for WELCOME, and checks that the client can use this broker."""
        connection = Connection(server, credentials, self.config.discovery, self._on_push, self._on_end)
        if self.config.worker or self.is_worker():
            connection.features.append("worker")
        self.connections.add(connection)
        try:
            async with asyncio.timeout(_DIAL_SECONDS):
                await self.loop.connect(lambda: connection, address, server[1])
                welcome = await connection.welcome
                if isinstance(welcome, Exception):
                    raise welcome

                cluster = connection.session.cluster
                if server not in self.config.servers and cluster != self._servers.cluster:
                    raise ConnectionError(f"this learned address now belongs to another cluster, {cluster}")
                await self._check_fences(connection, welcome)

            limits, features = welcome[9:11]
            if "plain" not in features:
                raise RefusedError("the broker is too old for this client; upgrade it", "unsupported")
            if connection.ended:
                raise connection.ended
        except BaseException:
            connection.end(ConnectionError("given up"))
            raise

        self.frame_bytes, self.batch_bytes, self.record_bytes = limits[:3]
        return connection

    async def _check_fences(self, connection: Connection, welcome: Fields) -> None:
        """Raises if another cluster has replaced this one. See FENCE in PROTOCOL.md.

        If the client holds a statement that says so, it presents it. Only the cluster decides whether it is valid.
        """
        replaced_by, fences = welcome[14:16] or ("", [])  # Both fields may be missing.
        for fence in fences:
            self._keep_fence(fence)

        if not replaced_by and (fence := self._fences.get(connection.session.cluster)):
            answer = await connection.ask(wire.FENCE, fence, _DIAL_SECONDS)
            if not isinstance(answer, Failure) or answer.code not in ("invalid", "conflict"):
                replaced_by = fence[1]

        if replaced_by:
            raise ConnectionError(f"an administrator has replaced this cluster with {replaced_by}; connect to that one")

    def _keep_fence(self, fence: Fields) -> None:
        self._fences[fence[0]] = fence[:5]
        if len(self._fences) > 32:  # As many as a WELCOME can carry. The oldest is dropped.
            del self._fences[next(iter(self._fences))]

    def _adopt(self, connection: Connection) -> None:
        """Makes a new connection the current one, and moves all streams to it."""
        old = self.connection
        self._fallback = connection.credentials.with_roots_of(self._credentials)
        self._servers.use(connection.server, connection.session.cluster)
        self._servers.learn(connection.members)

        self.connection = connection
        self._connected_at = monotonic()
        self.problem = "the broker has not responded"
        log.info("connected to %s as %s", connection.session.node, connection.session.identity)
        self._outage.end(connection.session.node)

        for stream in list(self.streams.values()):
            stream.attach()
        self._notify()

        if old:
            self._failures = 0
            self.loop.call_later(1, self._retire, old, monotonic() + _RETIRE_SECONDS)

    def _retire(self, old: Connection, deadline: float) -> None:
        """Ends a replaced connection once its open requests are answered, or at the deadline."""
        if (old.pending or old.calls) and monotonic() < deadline:
            self.loop.call_later(TICK, self._retire, old, deadline)
        else:
            old.end(ConnectionError("the certificate was renewed"))

    def _on_end(self, connection: Connection) -> None:
        self.connections.discard(connection)
        if connection is not self.connection:
            return
        self.connection = None
        if self.closed:
            return

        self.problem = f"the connection to {connection.session.node} has ended: {connection.ended}"
        log.warning("%s", self.problem)

        # A connection that ends at once counts as a failed attempt, so that the back-off keeps growing.
        if monotonic() - (self._connected_at or 0) > 1:
            self._failures = 0

        for stream in list(self.streams.values()):
            stream.detach()

        # The attempts with a new certificate may be in a long pause.
        if self._dialing:
            self._dialing.cancel()
            self._dialing = None
        self.dial()

    def _on_push(self, connection: Connection, kind: int, fields: Fields) -> None:
        """Handles a frame that is not the answer to a request."""
        if kind == wire.FENCE:
            self._keep_fence(fields)
        elif kind == wire.MEMBERS:
            self._on_members(connection, *fields[:2])
        elif kind == wire.EVENT and fields[0] == wire.THROTTLED:
            self.throttled_until = monotonic() + 3  # The broker repeats the event about once a second.
        elif kind in (wire.EVENT, wire.RECORDS, wire.LEASED, wire.CALL):
            stream_id = fields[1] if kind == wire.EVENT else fields[0]
            stream = self.streams.get(stream_id)
            if stream:
                stream.on_push(connection, kind, fields)

    def _on_members(self, connection: Connection, cluster: str, addresses: list[str]) -> None:
        if not self.config.discovery or cluster != connection.session.cluster or not addresses:
            return

        connection.members = addresses
        if connection is self.connection:
            self._servers.learn(addresses)

    def _notify(self) -> None:
        self.on_change()
        self.changed.notify()

    def deadline(self, timeout: float | None = None) -> float:
        return monotonic() + (self.config.timeout if timeout is None else timeout)

    @property
    def cluster(self) -> str:
        """The ID of the cluster of the latest connection, or "" before the first. A restored cluster has a new one."""
        return self._servers.cluster

    def give_up(self, what: str, uncertain: bool = False, last: Failure | None = None) -> WaxwingError:
        """Returns the error for a call that has timed out, or whose client is closed or refused.

        `uncertain` says that an attempt may have succeeded. `last` is the broker's answer to the last attempt.
        """
        why = last.text if last and self.connection else self.problem
        error: WaxwingError = UnavailableError(f"timed out: {why}", last.code if last else "timeout", True)
        if self.closed:
            error = ClosedError("the client is closed")
        elif self.refusal:
            error = self.refusal

        if uncertain:
            return unknown(what, error, error.code)
        return type(error)(f"{what}: {error}", error.code, error.retryable)

    async def connected(self, deadline: float) -> Connection | None:
        """Waits for a connection. Returns None after the deadline, after a refusal, or if the client is closed."""
        if not self.connection:
            self.dial()
            await self.changed.wait(lambda: self.connection or self.refusal or self.closed, deadline - monotonic())
        return self.connection if monotonic() < deadline else None

    async def require_connection(self, timeout: float, closed_timeout: float) -> None:
        """Raises unless there is a connection in time, or once all ports have been closed for `closed_timeout`."""
        deadline = self.deadline(timeout)
        await self.connected(min(deadline, (self._closed_since or monotonic()) + closed_timeout))
        if self.connection:
            return

        # Only a new round counts, because a broker may have come back during the pause.
        before = self._closed_rounds
        self._skip_pause = True
        self.changed.notify()
        await self.changed.wait(
            lambda: self.connection or self.refusal or self.closed or self._closed_rounds > before,
            deadline - monotonic(),
        )
        if not self.connection:
            raise self.give_up("connect")

    async def call(
        self,
        what: str,
        kind: int,
        fields: Fields | Callable[[], Fields],
        deadline: float,
        *,
        write: bool = False,
        once: bool = False,
    ) -> tuple[Fields, bool]:
        """Repeats a request until it has an answer. Also returns whether an earlier attempt may have succeeded.

        `write` says that the request has an effect, so a lost answer makes its outcome unknown. With `once`, the
        request is not repeated after such an attempt. If `fields` is a function, it is called for each attempt.
        """
        uncertain = False
        last = None
        for failures in itertools.count():
            if not (connection := await self.connected(deadline)):
                break

            answer = await connection.ask(kind, fields() if callable(fields) else fields, deadline - monotonic())
            if isinstance(answer, list):
                return answer, uncertain

            last = answer
            if answer:
                is_final = once if answer.unknown else not answer.retry
                if is_final:
                    raise answer.error(what, uncertain)

            if write and (answer is None or answer.unknown):
                uncertain = True
            if uncertain and once:
                raise unknown(what, connection.ended or "no response in time")

            # Closing the client cuts the pause short.
            await self.changed.wait(lambda: self.closed, min(retry_pause(failures, last), deadline - monotonic()))
        raise self.give_up(what, uncertain, last)

    async def shut_down(self) -> None:
        """Fails all waiting calls, and ends the connections. The loop stops once the callers have their errors."""
        with self._closing:
            self.closed = True

        if self._dialing:
            self._dialing.cancel()
        for stream in list(self.streams.values()):
            stream.end(None)
        for connection in list(self.connections):
            connection.end(ConnectionError("the client is closed"))
        self._notify()

        # Work that was submitted just before closing needs one turn of the loop to become a task.
        await asyncio.sleep(0)
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)

        # The wait is short, because the caller may be closing the very logging handler that must write these lines.
        await self.log_thread.signal.wait(self.log_thread.is_idle, 1)

        # Stop two turns later, so that the callbacks of the last tasks still run.
        self.loop.call_soon(self.loop.call_soon, self.loop.stop)

"""One TLS connection to a broker: frames, their answers, and pings."""

from __future__ import annotations

import asyncio
import itertools
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, cast

import msgpack

from . import _wire as wire
from ._config import Server
from ._forking import using_openssl
from ._log import log
from ._tls import Credentials
from ._wire import Fields
from .errors import Failure, RefusedError

TICK = 0.25  # Seconds between the engine's periodic checks.
Answer = Fields | Failure | None
"""The fields of an answer, an ERROR, or None if the connection has ended first."""


@dataclass(frozen=True)
class Session:
    """The broker's description of a connection, from WELCOME."""

    node: str
    cluster: str
    identity: str
    resumed: bool
    expires: datetime


class Connection(asyncio.Protocol):
    """A connection to one broker.

    It runs TLS itself, because asyncio can neither resume a session nor tell whether a write makes progress.
    """

    session: Session
    transport: asyncio.Transport

    def __init__(
        self,
        server: Server,
        credentials: Credentials,
        discovery: bool,
        on_push: Callable[[Connection, int, Fields], None],
        on_end: Callable[[Connection], None],
    ) -> None:
        self.server = server
        self.credentials = credentials
        self.welcome: asyncio.Future[Fields | Exception] = asyncio.get_running_loop().create_future()
        self.pending: dict[int, Callable[[Answer], None]] = {}  # The callbacks of open requests, by request ID.
        self.calls = 0  # Requests of other clients that must be answered over this connection.
        self.ended: Exception | None = None
        self.members: list[str] = []  # From the last MEMBERS, which may come before the engine uses the connection.

        self.features = ["plain", "progress", "zstd", "zstd_runs"]
        if discovery:
            self.features.append("members")
        self._on_push = on_push
        self._on_end = on_end
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._offered = credentials.ticket(server)
        self._tls = credentials.wrap(server, self._offered, self._incoming, self._outgoing)
        self._secure = False  # The TLS handshake is complete.
        self._buffer = bytearray()
        self._pack = msgpack.Packer().pack
        self._ids = itertools.count(2)  # Request IDs. 0 is for frames without an answer, and 1 is for HELLO.

        self._silence = 0.0  # Seconds since data last arrived.
        self._pinged_at: float | None = None  # The value of _silence when the wait for PONG began.
        self._unsent = 0  # Bytes in the transport's write buffer at the last tick.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.data_received(b"")  # Starts the TLS handshake.

    def connection_lost(self, exc: Exception | None) -> None:
        self.end(exc or ConnectionError("the broker has closed the connection"))

    def data_received(self, data: bytes) -> None:
        """Continues the handshake or decrypts the data, and then handles all complete frames."""
        self._silence = 0
        self._pinged_at = None
        self._incoming.write(data)

        failure: Exception | None = None
        try:
            if not self._secure:
                with using_openssl:
                    self._tls.do_handshake()
                self.credentials.check_broker(self._tls)
                self._secure = True
                self.send(wire.HELLO, [[1], "waxwing-mq-python", self.features, ""], 1)
            with using_openssl:
                while self._incoming.pending and (text := self._tls.read(1 << 14)):
                    self._buffer += text
        except ssl.SSLWantReadError:
            pass  # TLS needs more data.
        except ssl.SSLError as error:
            if not self._secure:
                self.credentials.drop_ticket(self.server)  # It may be the cause, and would then fail each attempt.
            failure = RefusedError(f"TLS: {error}; check certificate, CA and server name with: waxwing doctor")
        except (RefusedError, OSError) as error:
            failure = error

        self._flush()

        # Frames that were decrypted before a failure are still handled.
        try:
            self._read_frames()
        except Exception as error:
            log.error("a frame of %s:%d cannot be read", *self.server, exc_info=error)
            failure = error

        if failure:
            self.end(failure)

    def _read_frames(self) -> None:
        buffer = self._buffer
        while len(buffer) >= 4 and not self.ended:
            end = 4 + int.from_bytes(buffer[:4])
            if end > 4 + wire.FRAME_BYTES_MAX:
                raise ConnectionError(f"a frame of {end} bytes is too large")
            if len(buffer) < end:
                return

            kind, request_id, *fields = msgpack.unpackb(buffer[4:end], timestamp=3)  # 3 decodes timestamps as datetime.
            del buffer[:end]
            self._on_frame(kind, request_id, fields)

    def _on_frame(self, kind: int, request_id: int, fields: Fields) -> None:
        if kind == wire.PING:
            self.send(wire.PONG, fields[:1], request_id)
        elif kind == wire.WELCOME:
            _, node, cluster, _, _, identity, resumed, expires_ms = fields[:8]
            self.session = Session(node, cluster, identity, resumed, datetime.fromtimestamp(expires_ms / 1000, UTC))
            self.credentials.keep_ticket(self.server, self._offered, self._tls)
            if not self.welcome.done():
                self.welcome.set_result(fields)
        elif kind == wire.REFUSED:
            code, text, _, retry = fields[:4]
            failure = Failure(code, text, retry)
            retry = failure.retry or failure.code in ("limit", "internal")
            self.end(RefusedError(f"refused: {failure.text}", failure.code, retry))
        elif kind == wire.EVENT and fields[0] == wire.CLOSING:
            code, text = fields[5:7]
            self.end(ConnectionError(Failure(code, text).text))
        elif request_id == 0:
            self._on_push(self, kind, fields)
        elif request_id in self.pending:
            answer = Failure.of(fields) if kind == wire.ERROR else fields
            on_answer = self.pending.pop(request_id)
            on_answer(answer)

    def send(self, kind: int, fields: Fields, request_id: int = 0) -> None:
        body = self._pack([kind, request_id, *fields])
        if self.ended:
            return

        rest = memoryview(len(body).to_bytes(4) + body)
        with using_openssl, suppress(ssl.SSLError):  # TLS has failed, and data_received ends the connection.
            while rest:
                rest = rest[self._tls.write(rest) :]
        self._flush()

    def request(self, kind: int, fields: Fields, on_answer: Callable[[Answer], Any] = lambda _: None) -> None:
        """Sends a request.

        `on_answer` is called exactly once: after this method returns, and before the frame behind the answer is
        handled.
        """
        request_id = next(self._ids)
        self.send(kind, fields, request_id)
        if self.ended:
            asyncio.get_running_loop().call_soon(on_answer, None)
        else:
            self.pending[request_id] = on_answer

    async def ask(self, kind: int, fields: Fields, timeout: float) -> Answer:
        """Sends a request and returns its answer, or None if the connection ends or the timeout passes first."""
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self.request(kind, fields, lambda answer: None if future.done() else future.set_result(answer))
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                return await future
        return None

    def _flush(self) -> None:
        if self._outgoing.pending and not self.transport.is_closing():
            self.transport.write(self._outgoing.read())

    def tick(self, has_streams: bool) -> None:
        """Pings a silent broker, and ends the connection if it stays silent. The times are those of PROTOCOL.md.

        Silence is counted in ticks, so that the time for which this process was frozen does not count.
        """
        unsent_before = self._unsent
        self._unsent = self.transport.get_write_buffer_size()
        self._silence += TICK

        if self.pending:
            ping_after = 1
        elif has_streams:
            ping_after = 5
        else:
            ping_after = 15

        if self._pinged_at is None:
            if self._silence > ping_after:
                self._pinged_at = self._silence
                self.send(wire.PING, [0], next(self._ids))
        elif self._unsent < unsent_before:  # The ping waits behind data that the broker is still receiving.
            self._pinged_at = self._silence
        elif self._silence - self._pinged_at >= 5:
            self.end(ConnectionError("no response to a ping for 5 s"))

    def end(self, reason: Exception) -> None:
        if self.ended:
            return

        self.ended = reason
        if hasattr(self, "transport"):  # There is none until TCP has connected.
            self.transport.abort()

        if not self.welcome.done():
            self.welcome.set_result(reason)

        # The engine is told first, so that the callbacks do not retry over this connection.
        self._on_end(self)
        while self.pending:
            oldest = next(iter(self.pending))
            on_answer = self.pending.pop(oldest)
            on_answer(None)

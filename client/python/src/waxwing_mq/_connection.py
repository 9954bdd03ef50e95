"""One TLS connection to a broker: frames, their answers, and pings."""

from __future__ import annotations

import asyncio
import itertools
import logging
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, cast

import msgpack

from . import _wire as wire
from ._tls import Credentials
from ._wire import Fields
from .errors import Failure, RefusedError

log = logging.getLogger("waxwing_mq")

TICK = 0.25
Answer = Fields | Failure | None
"""The fields of an answer, an ERROR, or None if the connection has ended first."""


@dataclass(frozen=True)
class Session:
    """What the broker says about a connection."""

    node: str
    cluster: str
    identity: str
    resumed: bool
    expires: datetime


class Connection(asyncio.Protocol):
    """It runs TLS itself, because asyncio can neither resume a session nor tell whether a write makes progress."""

    session: Session
    transport: asyncio.Transport

    def __init__(
        self,
        server: tuple[str, int],
        credentials: Credentials,
        on_push: Callable[[Connection, int, Fields], None],
        on_end: Callable[[Connection], None],
    ) -> None:
        self.server, self.credentials = server, credentials
        self.welcome: asyncio.Future[Fields | Exception] = asyncio.get_running_loop().create_future()
        self.pending: dict[int, Callable[[Answer], None]] = {}
        self.calls = 0  # Requests of other clients that must be answered over this connection.
        self.ended: Exception | None = None
        self._on_push, self._on_end = on_push, on_end
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = credentials.wrap(server, self._incoming, self._outgoing)
        self._secure = False
        self._buffer = bytearray()
        self._pack = msgpack.Packer().pack
        self._ids = itertools.count(2)
        self._silence = 0.0
        self._pinged_at: float | None = None
        self._unsent = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.data_received(b"")

    def connection_lost(self, exc: Exception | None) -> None:
        self.end(exc or ConnectionError("the broker has closed the connection"))

    def data_received(self, data: bytes) -> None:
        self._silence, self._pinged_at = 0, None
        self._incoming.write(data)
        failure: Exception | None = None
        try:
            if not self._secure:
                self._tls.do_handshake()
                self.credentials.check_broker(self._tls)
                self._secure = True
                self.send(wire.HELLO, [[1], "waxwing-mq-python", ["plain"], ""], 1)
            while self._incoming.pending and (text := self._tls.read(1 << 14)):
                self._buffer += text
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            failure = RefusedError(f"TLS: {error}; check certificate, CA and server name with: waxwing doctor")
        except (RefusedError, OSError) as error:
            failure = error
        self._flush()
        try:
            self._read_frames()
        except Exception as error:
            log.exception("a frame of %s:%d cannot be read", *self.server)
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
            kind, number, *fields = msgpack.unpackb(buffer[4:end], timestamp=3)
            del buffer[:end]
            self._on_frame(kind, number, fields)

    def _on_frame(self, kind: int, number: int, fields: Fields) -> None:
        if kind == wire.PING:
            self.send(wire.PONG, fields[:1], number)
        elif kind == wire.WELCOME:
            expires = datetime.fromtimestamp(fields[7] / 1000, UTC)
            self.session = Session(fields[1], fields[2], fields[5], fields[6], expires)
            self.credentials.keep_session(self.server, self._tls)
            if not self.welcome.done():
                self.welcome.set_result(fields)
        elif kind == wire.REFUSED:
            failure = Failure(fields[0], fields[1], fields[3])
            retry = failure.retry or failure.code in ("limit", "internal")
            self.end(RefusedError(f"refused: {failure.text}", failure.code, retry))
        elif kind == wire.EVENT and fields[0] == wire.CLOSING:
            self.end(ConnectionError(Failure(fields[5], fields[6]).text))
        elif number == 0:
            self._on_push(self, kind, fields)
        elif number in self.pending:
            answer = Failure.of(fields) if kind == wire.ERROR else fields
            self.pending.pop(number)(answer)

    def send(self, kind: int, fields: Fields, number: int = 0) -> None:
        body = self._pack([kind, number, *fields])
        if self.ended:
            return
        rest = memoryview(len(body).to_bytes(4) + body)
        with suppress(ssl.SSLError):  # TLS has failed, and data_received ends the connection.
            while rest:
                rest = rest[self._tls.write(rest) :]
        self._flush()

    def request(self, kind: int, fields: Fields, on_answer: Callable[[Answer], Any] = lambda _: None) -> None:
        """Calls `on_answer` once, later, and before it handles the frame that follows the answer."""
        number = next(self._ids)
        self.send(kind, fields, number)
        if self.ended:
            asyncio.get_running_loop().call_soon(on_answer, None)
        else:
            self.pending[number] = on_answer

    async def ask(self, kind: int, fields: Fields, timeout: float) -> Answer:
        """Also returns None after the timeout."""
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
        """Counts silence in ticks, so that the time for which this process was frozen does not count."""
        unsent, self._unsent = self._unsent, self.transport.get_write_buffer_size()
        self._silence += TICK
        if self._pinged_at is None:
            if self._silence > (1 if self.pending else 5 if has_streams else 15):
                self._pinged_at = self._silence
                self.send(wire.PING, [0], next(self._ids))
        elif self._unsent < unsent:  # The ping waits behind data that the broker is still receiving.
            self._pinged_at = self._silence
        elif self._silence - self._pinged_at >= 5:
            self.end(ConnectionError("no answer to a ping for 5 s"))

    def end(self, reason: Exception) -> None:
        if self.ended:
            return
        self.ended = reason
        if hasattr(self, "transport"):
            self.transport.abort()
        if not self.welcome.done():
            self.welcome.set_result(reason)
        self._on_end(self)
        while self.pending:
            self.pending.pop(next(iter(self.pending)))(None)

"""The engine's event loop. It shares nothing with the program's loops, and uses nothing that programs patch."""

import _asyncio
import _socket
import asyncio
import logging
import select
import selectors
import socket
from asyncio.selector_events import BaseSelectorEventLoop
from collections.abc import Callable
from typing import Any

from ._log import log
from ._native import monotonic, original, start_thread
from ._signal import Signal

if hasattr(select, "POLLIN"):

    class WaxwingSelector(selectors._PollLikeSelector):
        """Uses poll. A forked child shares an epoll instance with its parent, and could remove sockets from it."""

        _selector_cls = original("select", "poll")
        _EVENT_READ = select.POLLIN
        _EVENT_WRITE = select.POLLOUT

else:

    class WaxwingSelector(selectors.SelectSelector):  # type: ignore[no-redef]
        """Windows has no poll."""


# asyncio logs the selector of each new loop. A logging handler that publishes would then start clients without end.
logging.getLogger("asyncio").addFilter(lambda record: record.args != (WaxwingSelector.__name__,))


class Loop(BaseSelectorEventLoop):
    """It is no SelectorEventLoop, because nest_asyncio and others patch that class."""

    def __init__(self) -> None:
        super().__init__(WaxwingSelector())
        self.set_debug(False)  # In debug mode asyncio would call logging handlers in the engine's thread.

    def time(self) -> float:
        return monotonic()

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """nest_asyncio replaces asyncio.Task with a class in which timeouts fail since Python 3.14."""
        return _asyncio.Task(coro, loop=self, **options)

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        log.error("%s", context["message"], exc_info=context.get("exception"))

    def _make_self_pipe(self) -> None:
        """Creates the sockets through which other threads wake the loop. Those of gevent belong to one thread."""
        pair: tuple[Any, Any] = getattr(_socket, "socketpair", socket.socketpair)()
        self._ssock, self._csock = pair
        self._ssock.setblocking(False)
        self._csock.setblocking(False)
        self._internal_fds = 1
        self._add_reader(self._ssock.fileno(), self._read_from_self)  # type: ignore[attr-defined]

    async def connect(self, protocol: Callable[[], asyncio.Protocol], address: str, port: int) -> None:
        """Opens a TCP connection to an IP address."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        sock = original("socket", "socket")(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            sock.setblocking(False)
            await self.sock_connect(sock, (address, port))
        except BaseException:
            sock.close()
            raise

        await self.create_connection(protocol, sock=sock)

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """Looks a name up in a thread of its own. That of an executor may be a greenlet, and delays the exit."""
        answers: list[Any] = []
        answered = Signal()

        def look_up() -> None:
            try:
                answers.append(original("socket", "getaddrinfo")(host, port, **options))
            except Exception as error:
                answers.append(error)
            answered.notify()

        try:
            start_thread("waxwing lookup", look_up, native=True)
        except RuntimeError:  # Python starts no thread while it exits.
            look_up()

        await answered.wait(lambda: answers)
        if isinstance(answers[0], Exception):
            raise answers[0]
        return answers[0]

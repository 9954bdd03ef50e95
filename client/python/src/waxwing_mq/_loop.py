"""The engine's event loop. It shares nothing with the program's loops, and uses nothing that programs patch."""

import asyncio
import socket
from collections.abc import Callable
from typing import Any

from ._internals import UnpatchedLoop
from ._log import log
from ._native import monotonic, original, start_thread
from ._signal import Signal


class Loop(UnpatchedLoop):
    """It also avoids the program's clock, logging, sockets and executors."""

    def time(self) -> float:
        return monotonic()

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        log.error("%s", context["message"], exc_info=context.get("exception"))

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

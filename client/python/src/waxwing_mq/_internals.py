"""The parts of Python and of Celery that this library needs, but that their makers do not promise.

None of them has a public substitute. If a new release lacks one, the program fails at its start with an error that
names the part, and not later in the middle of its work. The attributes of objects cannot be checked at the import, so
each has a function here that raises the same error.

One part is elsewhere, because this module imports it: _native.py reads `real_monotonic` of freezegun, if that exists.
"""

import asyncio
import pkgutil
import socket
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from ._native import Lock
from ._selector import WaxwingSelector

# Each part is written as "module:attribute".
PYTHON_PARTS = (
    "_asyncio:Task",
    "_ssl:Certificate.get_info",
    "_ssl:_SSLSocket.get_verified_chain",
    "_thread:RLock._is_owned",
    "asyncio.selector_events:BaseSelectorEventLoop._close_self_pipe",
    "asyncio.selector_events:BaseSelectorEventLoop._make_self_pipe",
    "asyncio.selector_events:BaseSelectorEventLoop._write_to_self",
    "sys:_current_frames",
)

# Only a worker needs these, in kombu/_guard.py and kombu/_patience.py.
CELERY_PARTS = (
    "billiard.einfo:ExceptionWithTraceback",
    "celery.concurrency.base:BasePool.is_green",
    "celery.concurrency.base:BasePool.on_apply",
    "celery.worker.consumer:Consumer.call_soon",
    "celery.worker.request:Request.acknowledge",
    "celery.worker.request:Request.acknowledged",
    "celery.worker.request:Request.execute_using_pool",
    "celery.worker.request:Request.on_accepted",
    "celery.worker.request:Request.on_failure",
    "celery.worker.request:Request.on_timeout",
    "celery.worker.request:Request.reject",
    "celery.worker.state:should_stop",
    "celery.worker.state:should_terminate",
    "celery.worker.state:task_ready",
    "celery.worker:WorkController.semaphore",
    "celery.worker:WorkController.state",
    "kombu.utils.limits:TokenBucket.pop",
)


def require(parts: Iterable[str], product: str) -> None:
    """Raises ImportError unless all parts exist. `product` names their owner and its release, such as "Celery 5.5"."""
    for part in parts:
        try:
            pkgutil.resolve_name(part)
        except (ImportError, AttributeError) as error:
            raise _missing(part.replace(":", "."), product) from error


def _attribute(owner: object, name: str, product: str) -> Any:
    try:
        return getattr(owner, name)
    except AttributeError as error:
        raise _missing(f"{type(owner).__module__}.{type(owner).__name__}.{name}", product) from error


def _missing(part: str, product: str) -> ImportError:
    text = f"waxwing-mq needs {part}, which {product} lacks"
    return ImportError(f"{text}; upgrade waxwing-mq, or go back to the release that you used before")


def celery_release() -> str:
    """Only the transport may call it, because Celery is an extra."""
    return f"Celery {sys.modules['celery'].__version__} with kombu {sys.modules['kombu'].__version__}"


def task_buckets(consumer: object) -> Any:
    """The rate limiters of a Celery worker, by the name of the task."""
    return _attribute(consumer, "task_buckets", celery_release())


def wrapped_error(wrapper: object) -> Any:
    """The error in an ExceptionWithTraceback, in which Celery's pools report it."""
    return _attribute(wrapper, "exc", celery_release())


_PYTHON_RELEASE = f"Python {sys.version.split()[0]}"

require(PYTHON_PARTS, _PYTHON_RELEASE)

# These imports follow the check, so that its error comes first.
import _asyncio  # noqa: E402
import _socket  # noqa: E402
from asyncio.selector_events import BaseSelectorEventLoop  # noqa: E402

is_held: Callable[[Lock], bool] = Lock._is_owned  # type: ignore[attr-defined]
"""Whether the calling thread holds the lock."""


def verified_chain(tls: Any) -> list[dict[str, Any]]:
    """The server's certificate and its CAs, after a full handshake."""
    # The public method of this name does not decode the certificates.
    chain = _attribute(tls, "_sslobj", _PYTHON_RELEASE).get_verified_chain()
    return [cert.get_info() for cert in chain]


class UnpatchedLoop(BaseSelectorEventLoop):
    """It is no SelectorEventLoop, because nest_asyncio and others patch that class."""

    def __init__(self) -> None:
        super().__init__(WaxwingSelector())
        self.add_reader(self._wake_reader.fileno(), self._read_wakeups)
        self.set_debug(False)  # In debug mode asyncio would call logging handlers in the engine's thread.

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        """nest_asyncio replaces asyncio.Task with a class in which timeouts fail."""
        return _asyncio.Task(coro, loop=self, **options)

    def _make_self_pipe(self) -> None:
        """Creates the sockets through which other threads wake the loop. Those of gevent belong to one thread."""
        pair: tuple[Any, Any] = getattr(_socket, "socketpair", socket.socketpair)()
        self._wake_reader, self._wake_writer = pair
        self._wake_reader.setblocking(False)
        self._wake_writer.setblocking(False)

    def _read_wakeups(self) -> None:
        with suppress(BlockingIOError):
            self._wake_reader.recv(4096)

    def _write_to_self(self) -> None:
        """Any thread may call it. If the socket is full or closed, the loop needs no waking."""
        with suppress(OSError):
            self._wake_writer.send(b"\0")

    def _close_self_pipe(self) -> None:
        self.remove_reader(self._wake_reader.fileno())
        self._wake_reader.close()
        self._wake_writer.close()

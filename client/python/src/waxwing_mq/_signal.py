"""A condition that threads and the tasks of any event loop can wait for."""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from time import monotonic

# Python runs signal handlers in the main thread, between two of its steps. A signal that reaches another thread, or
# that arrives just before the main thread goes to sleep, does not wake it. So no thread sleeps for longer than this.
SLEEP_SECONDS_MAX = 0.5


class Signal:
    """Change the state first, then call notify. A waiter registers before it looks at the state, so no lock is needed.

    A waiter that is cancelled or times out takes nothing and leaves nothing behind.
    """

    __slots__ = ("_waiters",)

    def __init__(self) -> None:
        self._waiters: dict[threading.Lock | asyncio.Future[None], bool] = {}

    def notify(self) -> None:
        loops: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
        for waiter in self._waiters.copy():
            if not self._waiters.pop(waiter, False):  # The waiter has left, or another thread has woken it.
                continue
            if isinstance(waiter, asyncio.Future):
                loops.setdefault(waiter.get_loop(), []).append(waiter)
            else:
                waiter.release()

        # Waking an event loop costs a system call, so each loop is woken only once.
        for loop, futures in loops.items():
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(_wake, *futures)

    def block(self, ready: Callable[[], object], timeout: float | None = None) -> bool:
        """Blocks the thread until `ready()` is true. Returns False after the timeout."""
        deadline = None if timeout is None else monotonic() + timeout
        while True:
            lock = threading.Lock()
            lock.acquire()
            self._waiters[lock] = True
            try:
                if ready():
                    return True

                left = SLEEP_SECONDS_MAX if deadline is None else deadline - monotonic()
                if left <= 0:
                    return False
                lock.acquire(timeout=min(left, SLEEP_SECONDS_MAX))
            finally:
                self._waiters.pop(lock, False)

    async def wait(self, ready: Callable[[], object], timeout: float | None = None) -> bool:
        """Like `block`, but suspends the calling task instead of its thread."""
        loop = asyncio.get_running_loop()
        deadline = None if timeout is None else monotonic() + timeout
        while True:
            future = loop.create_future()
            timer = None
            self._waiters[future] = True
            try:
                if ready():
                    return True

                if deadline is not None:
                    if (left := deadline - monotonic()) <= 0:
                        return False
                    timer = loop.call_later(left, _wake, future)
                await future
            finally:
                self._waiters.pop(future, False)
                if timer:
                    timer.cancel()


def _wake(*futures: asyncio.Future[None]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)

"""A condition that threads, greenlets and the tasks of any event loop can wait for."""

import asyncio
import importlib
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ._native import current_greenlet, green_library, monotonic, original

# Python runs signal handlers in the main thread, between two of its steps. A signal that reaches another thread, or
# that arrives just before the main thread goes to sleep, does not wake it. So no thread sleeps for longer than this.
SLEEP_SECONDS_MAX = 0.5

_plain_lock: Callable[[], threading.Lock] = original("_thread", "allocate_lock")


class Sleeper:
    """Lets a thread sleep until any other thread wakes it. It is used once."""

    def __init__(self) -> None:
        self._lock = _plain_lock()
        self._lock.acquire()

    def wake(self) -> None:
        self._lock.release()

    def sleep(self, seconds: float) -> None:
        self._lock.acquire(timeout=seconds)


class GeventSleeper(Sleeper):
    """Lets the other greenlets run meanwhile."""

    def __init__(self, hub: Any) -> None:
        self._hub = hub
        self._event = importlib.import_module("gevent.event").Event()

    def wake(self) -> None:
        loop = self._hub.loop
        if loop is not None:  # The hub of a thread that has ended has none.
            loop.run_callback_threadsafe(self._event.set)

    def sleep(self, seconds: float) -> None:
        self._event.wait(seconds)


class EventletSleeper(Sleeper):
    """Polls at growing intervals of up to 20 ms, because another thread cannot wake the hub of eventlet."""

    def sleep(self, seconds: float) -> None:
        began = monotonic()
        waited = 0.0
        while self._lock.locked() and waited < seconds:
            sys.modules["eventlet"].sleep(min(0.001 + waited / 4, 0.02))
            waited = monotonic() - began


def _new_sleeper() -> Sleeper:
    """A hub runs signal handlers and destructors too. It cannot switch to itself, so there the thread must sleep."""
    match green_library():
        case "gevent":
            hub = sys.modules["gevent"].get_hub()
            if current_greenlet() is not hub:
                return GeventSleeper(hub)
        case "eventlet":
            if current_greenlet() is not sys.modules["eventlet.hubs"].get_hub().greenlet:
                return EventletSleeper()
    return Sleeper()


class Signal:
    """Change the state first, then call notify. A waiter registers before it looks at the state, so no lock is needed.

    A waiter that is cancelled or times out takes nothing and leaves nothing behind.
    """

    __slots__ = ("_alarms", "_waiters")

    def __init__(self) -> None:
        self._waiters: dict[Sleeper | asyncio.Future[None], bool] = {}
        self._alarms: dict[asyncio.AbstractEventLoop, asyncio.TimerHandle] = {}  # See `wait_briefly`.

    def notify(self) -> None:
        loops: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
        for waiter in self._waiters.copy():
            if not self._waiters.pop(waiter, False):  # The waiter has left, or another thread has woken it.
                continue
            if isinstance(waiter, Sleeper):
                waiter.wake()
            else:
                loops.setdefault(waiter.get_loop(), []).append(waiter)

        # Waking an event loop costs a system call, so each loop is woken only once.
        for loop, futures in loops.items():
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(_wake, *futures)

    def block(self, ready: Callable[[], object], timeout: float | None = None) -> bool:
        """Blocks the thread or greenlet until `ready()` is true. Returns False after the timeout."""
        deadline = None if timeout is None else monotonic() + timeout
        while True:
            sleeper = _new_sleeper()
            self._waiters[sleeper] = True
            try:
                if ready():
                    return True

                left = SLEEP_SECONDS_MAX if deadline is None else deadline - monotonic()
                if left <= 0:
                    return False
                sleeper.sleep(min(left, SLEEP_SECONDS_MAX))
            finally:
                self._waiters.pop(sleeper, False)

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
                    if "freezegun" in sys.modules:
                        ticked._waiters[future] = True
                await future
            finally:
                self._waiters.pop(future, False)
                if timer:
                    timer.cancel()
                    ticked._waiters.pop(future, False)

    async def wait_briefly(self, ready: Callable[[], object]) -> None:
        """Suspends the task until the next notification, for at most SLEEP_SECONDS_MAX, unless `ready()` is true.

        The tasks of a loop share the timer of the first one. A timer for each would double the cost of a publish.
        """
        loop = asyncio.get_running_loop()
        future = loop.create_future()
        is_first = loop not in self._alarms
        if is_first:
            self._alarms[loop] = loop.call_later(SLEEP_SECONDS_MAX, _wake, future)

        self._waiters[future] = True
        try:
            if not ready():
                await future
        finally:
            self._waiters.pop(future, False)
            if is_first:
                self._alarms.pop(loop).cancel()
                futures = [waiter for waiter in self._waiters.copy() if not isinstance(waiter, Sleeper)]
                with suppress(RuntimeError):  # The loop is closed.
                    _wake(*(other for other in futures if other.get_loop() is loop))


ticked = Signal()
"""Each engine notifies it regularly. It stands in for the timers of the program's loop, which freezegun stops."""


def _wake(*futures: asyncio.Future[None]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)

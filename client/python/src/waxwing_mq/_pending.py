"""How the program waits for the engine: for a limited time, even if the engine's thread does not run."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Protocol

from ._loop import Loop
from ._native import monotonic
from ._signal import SLEEP_SECONDS_MAX, Signal
from ._wire import seconds
from .errors import unknown
from .records import Duration

# The engine has stalled if a caller has slept so often without a tick. A frozen process thus counts as one sleep.
_STALLED_SLEEPS = 4

STALLED = "the client does not run; look for a __del__, a signal handler or a hook that blocks"
_INTERRUPTED = "a signal handler or __del__ has interrupted the client, so it cannot wait for it (use send there)"


class Runner(Protocol):
    """What a waiting caller needs of the engine. `Engine` implements it."""

    loop: Loop
    ticks: int

    def deadline(self, timeout: float | None) -> float: ...
    def waits_for_caller(self) -> bool: ...
    def soon(self, function: Callable[..., object], *arguments: object) -> None: ...
    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]: ...


class Watchdog:
    """Watches one wait for the engine. A running engine ends each call in time by itself.

    `block` and `wait` raise UnknownOutcomeError once the engine has stalled and `timeout` has passed, or if
    the caller itself stops the engine. `timeout` is that of the client by default.
    """

    __slots__ = ("_deadline", "_engine", "_sleeps", "_ticks")

    def __init__(self, engine: Runner, timeout: Duration | None = None) -> None:
        self._engine = engine
        self._deadline = engine.deadline(None if timeout is None else seconds("timeout", timeout, zero=True))
        self._ticks = engine.ticks
        self._sleeps = 0

    def block(self, signal: Signal, ready: Callable[[], object]) -> None:
        """Blocks the thread or greenlet until `ready()` is true."""
        if not ready() and self._engine.waits_for_caller():
            raise unknown("wait for the outcome", _INTERRUPTED)

        while not signal.block(ready, SLEEP_SECONDS_MAX):
            self._check()

    async def wait(self, signal: Signal, ready: Callable[[], object]) -> None:
        """Suspends the task until `ready()` is true."""
        checked = monotonic()
        while not ready():
            if monotonic() - checked > SLEEP_SECONDS_MAX * 0.9:  # A timer may fire a little early.
                self._check()
                checked = monotonic()
            await signal.wait_briefly(ready)

    def _check(self) -> None:
        self._sleeps = self._sleeps + 1 if self._ticks == self._engine.ticks else 0
        self._ticks = self._engine.ticks
        if self._sleeps >= _STALLED_SLEEPS and monotonic() > self._deadline:
            raise unknown("wait for the outcome", STALLED, "timeout")


class Pending[T]:
    """Work that runs in the engine's thread. Call `result`, or await it. Canceling the waiter cancels the work.

    It replaces concurrent.futures.Future, whose locks do not work between a greenlet and a real thread.
    """

    def __init__(self, engine: Runner, work: Coroutine[Any, Any, T], timeout: Duration | None) -> None:
        self._engine = engine
        self._timeout = timeout
        self._signal = Signal()
        self._task: asyncio.Task[T] | None = None
        engine.soon(self._start, work)

    def _start(self, work: Coroutine[Any, Any, T]) -> None:
        self._task = self._engine.spawn(work)
        self._task.add_done_callback(self._on_done)

    def _on_done(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # The caller may have left. Fetching the exception keeps asyncio from logging it.
        self._signal.notify()

    def cancel(self) -> None:
        """Cancels the work, from any thread. The extra turn lets it begin first, so that its cleanup runs."""
        self._engine.soon(self._engine.loop.call_soon, lambda: self._task and self._task.cancel())

    def done(self) -> bool:
        return self._task is not None and self._task.done()

    def result(self) -> T:
        Watchdog(self._engine, self._timeout).block(self._signal, self.done)
        assert self._task
        return self._task.result()

    def __await__(self) -> Generator[Any, None, T]:
        try:
            yield from Watchdog(self._engine, self._timeout).wait(self._signal, self.done).__await__()
        except asyncio.CancelledError:
            self.cancel()
            raise
        return self.result()

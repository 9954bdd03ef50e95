"""Finds the task for which a pooled thread works, as with `asyncio.to_thread`, `run_in_executor` or AnyIO.

Python has no public way to ask that. So this reads the future of the running call from the pool's stack frame, and
follows its callbacks. If a pool looks different, its threads count as ordinary ones.
"""

import asyncio
import concurrent.futures
import inspect
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import FrameType
from typing import Any

from ._frames import innermost_frames, stack_from
from ._native import monotonic

Call = concurrent.futures.Future[Any] | asyncio.Future[Any]
"""The future that gets the result of a function that a pool runs."""

_POOL_MODULES = "concurrent.futures.thread", "anyio._backends._asyncio"
_SUBMITTING_FUNCTIONS = "submit", "run_in_executor", "wrap_future"
_PATIENCE_SECONDS = 1  # How long a thread waits for the task that has submitted its call to begin awaiting it.


def pool_frames() -> list[FrameType]:
    """Returns the pool's frames in the calling thread. There are none if the thread belongs to no pool."""
    return [frame for frame in stack_from(sys._getframe(1)) if frame.f_globals.get("__name__") in _POOL_MODULES]


def call_in(frames: list[FrameType]) -> Call | None:
    """Returns the call that a pool is running. There is none while it initializes the thread."""
    for frame in frames:
        call: Call | None = frame.f_locals.get("future") or getattr(frame.f_locals.get("self"), "future", None)
        if call:
            return call
    return None


def waiter_of(call: Call) -> asyncio.Future[Any] | None:
    """Returns the task that awaits a call, or else the future of asyncio that gets its result, or else None."""
    # The thread may be faster than the task, which first submits the call, then wraps its future, and then awaits that.
    _wait_until(lambda: asyncio.isfuture(_follow(call)) or not _a_task_is_submitting())
    future = _follow(call)
    if not isinstance(future, asyncio.Future):
        return None

    loop = future.get_loop()
    submitter = asyncio.current_task(loop)
    if submitter:
        _wait_until(lambda: isinstance(_follow(future), asyncio.Task) or asyncio.current_task(loop) is not submitter)

    waiter = _follow(future)
    return waiter if isinstance(waiter, asyncio.Future) else future


def _follow(future: Call) -> Call:
    """Follows a result through `gather`, `shield`, `wait_for` and the like, up to the first task of the program."""
    seen = {future}
    while not isinstance(future, asyncio.Task) or getattr(future.get_coro(), "__name__", "") == "to_thread":
        recipients = [other for other in _captured_by_callbacks(future) if isinstance(other, asyncio.Future)]
        recipients = [other for other in recipients if other not in seen]
        if not recipients:
            break

        future = recipients[0]
        seen.add(future)
    return future


def _captured_by_callbacks(future: Call) -> Iterator[object]:
    """Yields what a future's callbacks refer to, be they methods, partial functions or closures."""
    callbacks = list(getattr(future, "_done_callbacks", ()))
    callbacks += [callback for callback, _ in getattr(future, "_callbacks", None) or ()]

    for callback in callbacks:
        yield getattr(callback, "__self__", None)
        yield from getattr(callback, "args", ())
        for cell in getattr(callback, "__closure__", None) or ():
            with suppress(ValueError):  # The variable has no value yet.
                yield cell.cell_contents


def _a_task_is_submitting() -> bool:
    for innermost in innermost_frames().values():
        submitting = False
        for frame in stack_from(innermost):
            if submitting and frame.f_code.co_flags & inspect.CO_COROUTINE:
                return True
            if frame.f_code.co_name in _SUBMITTING_FUNCTIONS:
                submitting |= frame.f_globals.get("__name__", "").startswith(("asyncio.", "concurrent."))
    return False


def _wait_until(ready: Callable[[], bool]) -> None:
    deadline = monotonic() + _PATIENCE_SECONDS
    while not ready() and monotonic() < deadline:
        time.sleep(0.0001)

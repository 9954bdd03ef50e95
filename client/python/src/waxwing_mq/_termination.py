"""SIGTERM and SIGINT for workers with `handle_signals`. Signal handlers belong to the process, so all share them."""

import asyncio
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ._native import thread_id
from ._signal import SLEEP_SECONDS_MAX

_SIGNALS = signal.SIGTERM, signal.SIGINT

Stop = Callable[[], None]
"""Starts the graceful stop of one worker."""

_workers: set[Stop] = set()  # All running workers of the process.
_listening: set[Stop] = set()  # Those with handle_signals.
_signalled: set[Stop] = set()  # Those that a signal has told to stop.
_former: dict[int, Any] = {}  # The program's handlers, while ours replace them.
_masks: dict[int, set[int]] = {}  # The former signal masks of the threads that are forking.


@contextmanager
def stopped_by_signals(stop: Stop, handle_signals: bool) -> Iterator[None]:
    """Registers a worker while the context is active.

    A signal stops the workers with `handle_signals`. The others would keep the process alive, so they are stopped too.
    They come second, because the last jobs may still need a responder.
    """
    try:
        _workers.add(stop)
        if handle_signals:
            _listening.add(stop)
            _replace_handlers()
        yield
    finally:
        _workers.discard(stop)
        _listening.discard(stop)
        if not _listening:
            _restore_handlers()

        was_signalled = stop in _signalled
        _signalled.discard(stop)
        if was_signalled and not _signalled:
            for other in _workers.copy():
                other()


async def wake_for_signals() -> None:
    """Wakes the event loop now and then, so that Python can run the handler of a signal that has not woken it."""
    while _listening:
        await asyncio.sleep(SLEEP_SECONDS_MAX)


def _on_signal(number: int, _: object) -> None:
    listening = _listening.copy()
    if not listening and signal.getsignal(number) is _on_signal:
        # The last worker has ended in a thread that could not restore the handlers.
        _restore_handlers()
        signal.raise_signal(number)
        return

    _restore_handlers()  # A second signal ends the process.
    _signalled.update(listening)
    for stop in listening:
        stop()


def _replace_handlers() -> None:
    for number in _SIGNALS:
        if signal.getsignal(number) is not _on_signal:
            _former[number] = signal.signal(number, _on_signal)


def _restore_handlers() -> None:
    """Leaves alone a handler that the program has set meanwhile."""
    for number in _SIGNALS:
        if signal.getsignal(number) is _on_signal:
            with suppress(ValueError):  # Only the main thread may set a handler.
                signal.signal(number, _former.get(number) or signal.SIG_DFL)


def _before_fork() -> None:
    """Holds the signals back until the child has its handlers. Python would drop one that arrives earlier."""
    if _listening:
        _masks[thread_id()] = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


def _after_fork() -> None:
    mask = _masks.pop(thread_id(), None)
    if mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _after_fork_in_child() -> None:
    """A child has no workers, so with our handlers nothing could terminate it."""
    for workers in _workers, _listening, _signalled:
        workers.clear()
    _restore_handlers()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)

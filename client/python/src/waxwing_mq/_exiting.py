"""Delays a fork until the threads of closed clients have exited.

An exiting thread frees its OpenSSL state under a global lock, after Python has finished with it. A child that is forked
at that moment inherits the held lock, and hangs in its first TLS handshake.
"""

from __future__ import annotations

import os

from ._native import monotonic, original

_WAIT_SECONDS = 1

_exiting: set[int] = set()  # Native thread IDs.


def note_exiting_thread() -> None:
    """Says that the calling thread has used TLS, and is about to exit."""
    _forget_exited()
    _exiting.add(original("_thread", "get_native_id")())


def _forget_exited() -> None:
    # Thread.join returns too early. Only Linux shows when a thread is gone; elsewhere no fork waits.
    _exiting.difference_update([i for i in _exiting.copy() if not os.path.exists(f"/proc/self/task/{i}")])


def _await_exits() -> None:
    deadline = monotonic() + _WAIT_SECONDS
    _forget_exited()
    while _exiting and monotonic() < deadline:
        original("time", "sleep")(0.001)
        _forget_exited()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_await_exits)

"""Delays a fork until no other thread is in OpenSSL on behalf of this library.

OpenSSL has global locks. A child that is forked while another thread holds one hangs in its first use of TLS. That can
happen during the calls that release the GIL, and while a thread exits, because OpenSSL then frees the thread's state.
"""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable

from ._native import Lock, monotonic, original, thread_id

_WAIT_SECONDS = 5  # A destructor or a signal handler may block a thread for ever.

# The standard library imports these for the first connection. A fork meanwhile would inherit the module's lock.
for _module in ("encodings.idna", "calendar", "_strptime"):
    importlib.import_module(_module)

_native_id: Callable[[], int] = original("_thread", "get_native_id")


class _OpenSSLUsers:
    """A context manager for calls of the module ssl. Any number of threads may be inside, but it must not be nested."""

    __slots__ = ("_calling", "_exiting", "_lock", "_thread")  # See Lock.

    def __init__(self) -> None:
        self._thread = original("threading", "local")()
        self.reset()

    def reset(self) -> None:
        """A child has none of its parent's other threads."""
        self._lock = Lock()  # A fork holds it, so that no thread is added to the sets meanwhile.
        self._calling: set[int] = set()  # Python's thread IDs.
        self._exiting: set[int] = set()  # Native thread IDs.

    def __enter__(self) -> None:
        if not hasattr(self._thread, "exit_hook"):
            self._thread.exit_hook = _ExitHook()
        with self._lock:
            self._calling.add(thread_id())

    def __exit__(self, *_: object) -> None:
        self._calling.discard(thread_id())

    def note_exit(self) -> None:
        """Says that the calling thread is about to exit."""
        with self._lock:
            self._forget_exited()
            self._exiting.add(_native_id())

    def _forget_exited(self) -> None:
        # Thread.join returns too early. Only Linux shows when a thread is gone; elsewhere no fork waits for an exit.
        self._exiting = {thread for thread in self._exiting if os.path.exists(f"/proc/self/task/{thread}")}

    def before_fork(self) -> None:
        self._lock.acquire()
        deadline = monotonic() + _WAIT_SECONDS
        self._forget_exited()
        while (self._exiting or self._calling - {thread_id()}) and monotonic() < deadline:
            original("time", "sleep")(0.001)
            self._forget_exited()

    def after_fork(self) -> None:
        self._lock.release()


class _ExitHook:
    """Python destroys it with the other data of its thread, before OpenSSL's own cleanup."""

    def __init__(self) -> None:
        self._owner = thread_id()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # Another thread destroys it after a fork. At the program's exit, a stopped thread may hold the lock.
        if not is_finalizing() and self._owner == thread_id():
            using_openssl.note_exit()


using_openssl = _OpenSSLUsers()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=using_openssl.before_fork, after_in_parent=using_openssl.after_fork, after_in_child=using_openssl.reset
    )

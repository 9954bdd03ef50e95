"""Remembers when a send of this worker was last held up, so that a time limit is not blamed on its task.

With prefork, a child process sends, but the main process settles the task. A hard time limit kills the child before it
can report anything. So the time is kept in memory that they share. A forked child inherits that memory, because Celery
imports the transport before it forks. A spawned child inherits only the environment, so it maps a file.
"""

import atexit
import mmap
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import billiard

from .._engine import Engine
from .._log import log
from .._native import monotonic

_STALL_SECONDS = 1  # A healthy cluster responds much sooner.
_STALL_BYTES = 8
_FILE_VARIABLE = "_WAXWING_CELERY_STALLS"  # A worker sets it for its children. It is no setting.


def is_spawned_child() -> bool:
    """Whether a worker has spawned this process. That is false for a program that a task runs."""
    return _FILE_VARIABLE in os.environ and bool(billiard.current_process().name != "MainProcess")


def _map_file(path: str) -> mmap.mmap:
    with open(path, "r+b") as file:
        return mmap.mmap(file.fileno(), _STALL_BYTES)


def _first_memory() -> mmap.mmap:
    if is_spawned_child():
        try:
            return _map_file(os.environ[_FILE_VARIABLE])
        except OSError as error:
            log.warning("a task whose time limit ends in a send may fail for good; restart the worker: %s", error)

    return mmap.mmap(-1, _STALL_BYTES)


_last_stall = memoryview(_first_memory()).cast("d")


def share_stalls(sender: Any, **_: Any) -> None:
    """Handles Celery's signal `worker_init`. A worker that forks needs no file, and so no writable folder."""
    global _last_stall

    # On macOS, billiard spawns even without Celery's setting.
    if sender.app.conf.get("worker_pool_start_method") != "spawn" and billiard.get_start_method() == "fork":
        return

    descriptor, path = tempfile.mkstemp(prefix="waxwing-celery-")
    atexit.register(_remove_file, path, os.getpid())
    with open(descriptor, "wb") as file:
        file.write(bytes(_STALL_BYTES))

    _last_stall = memoryview(_map_file(path)).cast("d")
    os.environ[_FILE_VARIABLE] = path


def _remove_file(path: str, owner: int) -> None:
    if os.getpid() == owner:  # A forked child inherits the functions of atexit.
        with suppress(OSError):
            os.remove(path)


def note_stall() -> None:
    """Says that a send is waiting now."""
    _last_stall[0] = monotonic()


def stalled_since(moment: float) -> bool:
    """Whether a send in any process of this worker has waited after a time of the monotonic clock."""
    return _last_stall[0] > moment


@contextmanager
def noting_stalls(engine: Engine) -> Iterator[None]:
    """Notes a stall for each second that the block lasts. The caller is blocked, so the engine's thread does that."""
    ended = False

    def check() -> None:
        if not ended:
            note_stall()
            engine.loop.call_later(_STALL_SECONDS, check)

    try:
        engine.soon(engine.loop.call_later, _STALL_SECONDS, check)
        yield
    finally:
        ended = True

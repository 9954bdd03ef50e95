"""A scope is the caller that a record of `send` belongs to: one run of a handler, or else a task or a thread."""

from __future__ import annotations

import asyncio
import contextvars
import itertools
import threading
from weakref import WeakKeyDictionary

from ._native import current_greenlet

clock = itertools.count()  # Orders failures and the starts of handlers, in all clients.


class Scope:
    """A task, thread or greenlet outside handlers. The scope lives as long as that does."""

    __slots__ = ("__weakref__", "outlived")

    def __init__(self) -> None:
        self.outlived: Run | None = None  # The handler that has started it, and has ended since.


class Run(Scope):
    """One run of a handler."""

    __slots__ = ("began", "ended")

    def __init__(self) -> None:
        super().__init__()
        self.began = next(clock)
        self.ended = False

    def __enter__(self) -> None:
        _current_run.set(self)

    def __exit__(self, *_: object) -> None:
        self.ended = True


class LogRun(Run):
    """The writing of one line of the client's own log. If a logging handler sends it, a failure is not logged again."""


# The tasks that a handler starts inherit its context, and so its scope while it runs.
_current_run: contextvars.ContextVar[Run | None] = contextvars.ContextVar("waxwing_run", default=None)
_scopes: WeakKeyDictionary[object, Scope] = WeakKeyDictionary()  # By task, thread or greenlet.


def current_scope() -> Scope:
    run = _current_run.get()
    if run and (not run.ended or isinstance(run, LogRun)):
        return run

    caller: object = _current_task()
    if caller is None:
        caller = current_greenlet()
    if caller is None:
        caller = threading.current_thread()

    scope = _scopes.get(caller) or _scopes.setdefault(caller, Scope())
    scope.outlived = run
    return scope


def _current_task() -> asyncio.Task[object] | None:
    loop = asyncio._get_running_loop()  # Unlike get_running_loop, it costs no exception in an ordinary thread.
    return asyncio.current_task(loop) if loop else None

"""Scopes say who must learn that a record of `send` has failed: one run of a handler, or else a task or a thread."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import MutableMapping
from weakref import WeakKeyDictionary

from .errors import RejectedError, WaxwingError

Kind = tuple[type[WaxwingError], str]


class Tally:
    """The number of unreported failures of one kind, and the first of them."""

    def __init__(self, error: WaxwingError) -> None:
        self.error = error
        self.count = 0
        # In a scope: the client's tally that counts the latest of these failures too, and how many of them.
        self.shared: Tally | None = None
        self.shared_count = 0


class Failures:
    """The failures that a scope has not been told of, or those that nobody in a client has seen.

    They are counted by kind, so none is forgotten and their memory is bounded. The producer's lock guards them.
    """

    def __init__(self) -> None:
        self.has_sent = False
        self.reported: Tally | None = None  # The latest report. Flushes that were running then raise it, too.
        self._tallies: dict[Kind, Tally] = {}

    def add(self, error: WaxwingError) -> Tally:
        kind = type(error), error.code
        tally = self._tallies.get(kind)
        if not tally or not tally.count:
            tally = self._tallies[kind] = Tally(error)

        tally.count += 1
        return tally

    def report(self, before: Tally | None) -> WaxwingError | None:
        """Counts all failures as reported, and returns one. `before` is what `reported` was when the call began."""
        tallies = [tally for tally in self._tallies.values() if tally.count]
        self._tallies = {}
        for tally in tallies:
            if tally.shared:
                tally.shared.count -= tally.shared_count
            tally.count = tally.shared_count = 0

        if tallies:
            # An unknown outcome comes first, because it is not safe to repeat the records then.
            self.reported = min(tallies, key=lambda tally: isinstance(tally.error, RejectedError))
        if self.reported and self.reported is not before:
            return self.reported.error
        return None


class FailedRecord:
    """Counts one failure in its scope and in its client, until its receipt raises it."""

    def __init__(self, error: WaxwingError, scope: Failures, client: Failures) -> None:
        self._scope = scope
        self._own, self._shared = scope.add(error), client.add(error)
        self._seen = self._seen_in_scope = False

        if self._own.shared is not self._shared:
            self._own.shared, self._own.shared_count = self._shared, 0
        self._own.shared_count += 1

    def mark_seen(self, scope: Failures) -> None:
        if not self._own.count:  # A flush of its scope has reported it.
            return

        if not self._seen and self._own.shared is self._shared:
            self._shared.count -= 1
            self._own.shared_count -= 1
        self._seen = True

        if not self._seen_in_scope and (scope is self._scope or _only_awaits_receipt()):
            self._seen_in_scope = True
            self._own.count -= 1


class Scope:
    """A scope may use several clients, such as a handler that forwards records to another cluster."""

    __slots__ = ("_clients", "is_handler")

    def __init__(self, is_handler: bool = False) -> None:
        self.is_handler = is_handler
        # A task or thread may outlive many clients. The run of a handler is short, and must be cheap to start.
        self._clients: MutableMapping[Failures, Failures] = {} if is_handler else WeakKeyDictionary()

    def failures_in(self, client: Failures) -> Failures:
        return self._clients.get(client) or self._clients.setdefault(client, Failures())


# The tasks that a handler starts inherit its context, and so its scope.
handler_scope: contextvars.ContextVar[Scope | None] = contextvars.ContextVar("waxwing_scope", default=None)
_scopes: WeakKeyDictionary[object, Scope] = WeakKeyDictionary()  # By task or thread.


def current_scope() -> Scope:
    if scope := handler_scope.get():
        return scope

    owner = _current_task() or threading.current_thread()
    return _scopes.get(owner) or _scopes.setdefault(owner, Scope())


def _current_task() -> asyncio.Task[object] | None:
    loop = asyncio._get_running_loop()  # Unlike get_running_loop, it costs no exception in an ordinary thread.
    return asyncio.current_task(loop) if loop else None


def _only_awaits_receipt() -> bool:
    """Whether `gather` or `wait_for` has made the current task, to pass the outcome of a receipt to its caller."""
    task = _current_task()
    return task is not None and getattr(task.get_coro(), "__name__", "") == "_wrap_awaitable"

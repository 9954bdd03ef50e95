"""Scopes say who must learn that a record of `send` has failed: one run of a handler, or else a task or a thread."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import itertools
import threading
from collections.abc import MutableMapping
from typing import Any
from weakref import WeakKeyDictionary, WeakSet, ref

from . import _pool
from ._native import current_greenlet
from .errors import RejectedError, WaxwingError

Kind = tuple[type[WaxwingError], str]

_SWEEP_SCOPES = 1024  # If nobody flushes, ended scopes are dropped each time that this many more have failed.
_clock = itertools.count()  # Orders failures and the starts of handlers, in all clients.


class Run:
    """One run of a handler."""

    __slots__ = ("began", "ended")

    def __init__(self) -> None:
        self.began = next(_clock)
        self.ended = False

    def __enter__(self) -> None:
        handler_scope.set(Scope(self))

    def __exit__(self, *_: object) -> None:
        self.ended = True


class LogRun(Run):
    """The writing of one line of the client's own log. If a logging handler sends it, a failure is not logged again."""


Greenlet = Any  # The package does not depend on greenlet.


class Caller:
    """A task, thread or greenlet outside handlers. This does not keep it alive."""

    def __init__(self, caller: _pool.Call | threading.Thread | Greenlet) -> None:
        self._caller = ref(caller)
        self.loop = ref(caller.get_loop()) if asyncio.isfuture(caller) else None

    @property
    def ended(self) -> bool:
        caller: Any = self._caller()
        if caller is None:
            return True
        if isinstance(caller, threading.Thread):
            # A thread of asyncio works for another task with each call. It is a scope only if that task was not found.
            return caller.name.startswith("asyncio_") or caller not in threading.enumerate()
        return bool(caller.done() if self.loop else caller.dead)


class PooledCall(Caller):
    """One call that a pooled thread runs for a task. The task inherits the failures that the call leaves."""

    def __init__(self, call: _pool.Call, task: Scope) -> None:
        super().__init__(call)
        self.task = task

    @property
    def ended(self) -> bool:
        call: Any = self._caller()
        return call is None or (call.done() and not call.cancelled())  # With AnyIO, a cancelled call runs on.


class Tally:
    """The number of unreported failures of one kind, and the first of them."""

    def __init__(self, error: WaxwingError) -> None:
        self.error = error
        self.count = 0

        # Only for a scope's tally: `shared_count` of its failures are also counted in the client's tally `shared`.
        self.shared: Tally | None = None
        self.shared_count = 0

        # Only after its scope has ended: `heir` stands for `heir_count` of its failures in another scope.
        self.heir: FailedRecord | None = None
        self.heir_count = 0


class Failures:
    """The failures that a scope has not been told of, or those that nobody in a client has seen.

    They are counted by kind, so none is forgotten and their memory is bounded. The producer's lock guards them.
    """

    def __init__(self, owner: Run | Caller | None = None) -> None:
        self.owner = owner
        self.task: Failures | None = None  # Only for a PooledCall.
        self.has_sent = False
        self.outside_seen_at = owner.began if isinstance(owner, Run) else 0  # See ClientFailures.adopt.
        self.missed: dict[Kind, WaxwingError] = {}  # Failures that a flush for the whole client has taken.
        self.reported: Tally | None = None  # The latest report. Flushes that were running then raise it, too.
        self._tallies: dict[Kind, Tally] = {}

    def add(self, error: WaxwingError) -> Tally:
        kind = _kind_of(error)
        tally = self._tallies.get(kind)
        if not tally or not tally.count:
            tally = self._tallies[kind] = Tally(error)

        tally.count += 1
        return tally

    def errors(self) -> list[WaxwingError]:
        """One unreported failure of each kind."""
        return [tally.error for tally in self._tallies.values() if tally.count]

    def take(self) -> list[WaxwingError]:
        """Like `errors`, but also counts all failures as reported."""
        errors = self.errors()
        self.report(None)
        return errors

    def pass_on(self, heir: Failures, client: Failures) -> None:
        """Leaves the failures of a scope that has ended to another. They still count as seen if receipts raise them."""
        for tally in self._tallies.values():
            if tally.count:
                tally.heir = FailedRecord(tally.error, heir, client)
                tally.heir_count = tally.count

        self.report(None)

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
        self._own = scope.add(error)
        self._shared = client.add(error)
        self._seen = self._seen_in_scope = False

        if self._own.shared is not self._shared:
            self._own.shared = self._shared
            self._own.shared_count = 0
        self._own.shared_count += 1

    def mark_seen(self, scope: Failures) -> None:
        """Notes that the record's receipt has raised the failure in `scope`."""
        heir = self._own.heir
        if heir and not self._seen_in_scope:
            self._seen_in_scope = True
            self._own.heir_count -= 1
            if not self._own.heir_count:
                heir.mark_seen(heir._scope)

        if not self._own.count:  # A flush of its scope has reported it, or it was passed on.
            return

        if not self._seen and self._own.shared is self._shared:
            self._shared.count -= 1
            self._own.shared_count -= 1
        self._seen = True

        # The sender's flush must still raise a failure that only an unrelated scope has seen.
        sender = self._scope.owner
        sender_ended = isinstance(sender, Caller) and sender.ended
        if not self._seen_in_scope and (scope is self._scope or sender_ended or _only_awaits_receipt()):
            self._seen_in_scope = True
            self._own.count -= 1


class ClientFailures:
    """Decides which failures a flush raises besides those of its scope. The producer's lock guards it.

    Python does not say on whose behalf a task or thread works, so a failure goes to every scope that may own it.
    """

    def __init__(self) -> None:
        self.unseen = Failures()  # Failures that no caller has seen.
        self._abandoned = Failures()  # Failures whose task or thread has ended without being told.
        self._failed: set[Failures] = set()  # The scopes that may have unreported failures.
        self._sweep_at = _SWEEP_SCOPES
        self._outside_handlers: dict[Kind, tuple[int, WaxwingError]] = {}  # The latest failures, with _clock times.
        self._loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()  # The event loops that _living_scopes searches.

    def add(self, error: WaxwingError, scope: Failures) -> FailedRecord:
        if len(self._failed) >= self._sweep_at:
            self._sweep()
        self._failed.add(scope)

        if isinstance(scope.owner, Caller):
            self._outside_handlers[_kind_of(error)] = next(_clock), error
            self._note_loop(scope)
        return FailedRecord(error, scope, self.unseen)

    def adopt(self, scope: Failures) -> None:
        """Adds to a scope that is being flushed those failures of other scopes that may be the caller's."""
        if scope.task:
            self.adopt(scope.task)
            for error in scope.task.take():
                scope.add(error)
        elif isinstance(scope.owner, Caller):
            self._note_loop(scope)
            self._sweep()
            for error in self._abandoned.take():
                for recipient in self._living_scopes() | {scope}:
                    recipient.add(error)

            if not scope.has_sent:
                self._adopt_all(scope)
        elif not scope.has_sent:
            # A handler that has sent nothing must be flushing for a thread or task that lacks its context.
            for time, error in self._outside_handlers.values():
                if time > scope.outside_seen_at:
                    scope.add(error)
            scope.outside_seen_at = next(_clock)

    def _adopt_all(self, scope: Failures) -> None:
        """Gives a scope all unseen failures of the client, and those of running handlers.

        A caller that has sent nothing must be flushing for others, for example as a shutdown hook.
        """
        for error in self.unseen.take():
            for other in self._living_scopes() | {scope}:
                other.missed[_kind_of(error)] = error

        errors = list(scope.missed.values())
        scope.missed.clear()
        for other in self._failed:
            if type(other.owner) is Run:
                errors += other.errors()

        for error in errors:
            scope.add(error)

    def _sweep(self) -> None:
        """Drops the scopes that have ended or have no unreported failures."""
        for call in list(self._failed):
            if call.task and call.owner and call.owner.ended:
                self._failed.add(call.task)
                call.pass_on(call.task, self.unseen)

        ended = {scope for scope in self._failed if not scope.task and scope.owner and scope.owner.ended}
        for scope in ended:
            if isinstance(scope.owner, Caller):
                scope.pass_on(self._abandoned, self.unseen)

        self._failed = {scope for scope in self._failed - ended if scope.errors()}
        self._sweep_at = len(self._failed) + _SWEEP_SCOPES

    def _note_loop(self, scope: Failures) -> None:
        caller = (scope.task or scope).owner
        loop = caller.loop() if isinstance(caller, Caller) and caller.loop else None
        if loop:
            self._loops.add(loop)

    def _living_scopes(self) -> set[Failures]:
        """Returns the failures of all threads and tasks that exist now.

        Later ones are not told. Otherwise, in a server with a task for each request, every flush would fail for ever.
        """
        scopes = [_scope_of(thread) for thread in threading.enumerate()]
        scopes += [_scope_of(task) for loop in self._loops for task in asyncio.all_tasks(loop)]

        # Greenlets cannot be listed, so only those that have a scope are found.
        known = [reference() for reference in _scopes.keyrefs()]
        scopes += [_scope_of(caller) for caller in known if not getattr(caller, "dead", True)]
        return {scope.failures_in(self.unseen) for scope in scopes}


class Scope:
    """A scope may use several clients, such as a handler that forwards records to another cluster."""

    __slots__ = ("__weakref__", "_clients", "_owner")

    def __init__(self, owner: Run | Caller) -> None:
        self._owner = owner
        # A task or thread may outlive many clients. The run of a handler is short, and must be cheap to start.
        self._clients: MutableMapping[Failures, Failures] = {} if isinstance(owner, Run) else WeakKeyDictionary()

    def failures_in(self, client: Failures) -> Failures:
        failures = self._clients.get(client)
        if failures:
            return failures

        failures = Failures(self._owner)
        if isinstance(self._owner, PooledCall):
            failures.task = self._owner.task.failures_in(client)
        return self._clients.setdefault(client, failures)

    def outside_pool(self) -> Scope:
        """Returns the task's scope for a PooledCall, and otherwise this one."""
        return self._owner.task if isinstance(self._owner, PooledCall) else self


class ThreadScope(threading.local):
    """The scope of the calling thread. It is remembered for as long as it holds, because `send` asks each time."""

    _scope: Scope | None = None
    _call: ref[_pool.Call] | None = None  # In a pooled thread, the scope holds only for this call.

    def get(self) -> Scope:
        # AnyIO's future proves nothing: its thread may take the next call before the loop has completed the last one.
        last = self._call() if self._call else None
        still_runs = isinstance(last, concurrent.futures.Future) and last.running()
        if self._scope and (still_runs or not self._call):
            return self._scope

        scope = _scope_of(threading.current_thread())
        frames = _pool.pool_frames()
        call = _pool.call_in(frames)
        if frames and not call:
            return scope
        if self._scope and call is last:
            return self._scope

        if call:
            self._call = ref(call)
            waiter = _pool.waiter_of(call)
            if waiter:
                scope = Scope(PooledCall(call, _scope_of(waiter)))

        self._scope = scope
        return scope


# The tasks that a handler starts inherit its context, and so its scope.
handler_scope: contextvars.ContextVar[Scope | None] = contextvars.ContextVar("waxwing_scope", default=None)
_scopes: WeakKeyDictionary[object, Scope] = WeakKeyDictionary()  # By task, thread or greenlet.
_thread_scope = ThreadScope()


def current_scope() -> Scope:
    if scope := handler_scope.get():
        return scope

    task = _current_task()
    greenlet = None if task else current_greenlet()
    if greenlet is None:
        return _scope_of(task) if task else _thread_scope.get()

    # The greenlet that has spawned this one must learn what it leaves behind. Only gevent says which one that is.
    reference = getattr(greenlet, "spawning_greenlet", None)
    spawner = reference() if reference else None
    if spawner is not None:
        _scope_of(spawner)
    return _scope_of(greenlet)


def _scope_of(caller: _pool.Call | threading.Thread | Greenlet) -> Scope:
    return _scopes.get(caller) or _scopes.setdefault(caller, Scope(Caller(caller)))


def _kind_of(error: WaxwingError) -> Kind:
    return type(error), error.code


def _current_task() -> asyncio.Task[object] | None:
    loop = asyncio._get_running_loop()  # Unlike get_running_loop, it costs no exception in an ordinary thread.
    return asyncio.current_task(loop) if loop else None


def _only_awaits_receipt() -> bool:
    """Whether `gather` or `wait_for` has made the current task, to pass the outcome of a receipt to its caller."""
    task = _current_task()
    return task is not None and getattr(task.get_coro(), "__name__", "") == "_wrap_awaitable"

"""The failures of `send` that the program has not seen, and the rules of `flush`. The producer's lock guards them."""

from __future__ import annotations

from collections import deque
from weakref import WeakKeyDictionary, WeakSet

from ._scope import Run, Scope, clock
from .errors import RejectedError, WaxwingError

_OUTSIDE_MAX = 10_000  # The most tallies that are kept for handlers which have sent nothing.


class Tally:
    """Counts failures of one kind that no receipt has raised. Counting forgets none, and still bounds the memory."""

    def __init__(self, error: WaxwingError) -> None:
        self.error = error
        self.unread = 0
        self.reported = False

        # These are only for a scope's tally of failures that no flush has reported.
        self.total: Tally | None = None  # The tally of all scopes that counts them, too.
        self.at = 0  # The value of `clock` at the first of them.

    def add(self, count: int) -> None:
        self.unread += count
        if self.total:
            self.total.unread += count

    def is_open(self) -> bool:
        """Whether it has failures that were neither read nor reported."""
        return self.unread > 0 and not self.reported and not (self.total and self.total.reported)

    def mark_reported(self) -> None:
        self.reported = True
        if self.total:
            self.total.unread -= self.unread
            self.total = None


class Tallies:
    """The latest tally of each kind."""

    def __init__(self) -> None:
        self._by_kind: dict[tuple[type, str], Tally] = {}

    def of(self, error: WaxwingError, since: int = 0) -> Tally:
        """Returns the tally that counts further failures like this one. It has none from before `since`."""
        kind = type(error), error.code
        tally = self._by_kind.get(kind)
        if not tally or not tally.is_open() or tally.at < since:
            tally = self._by_kind[kind] = Tally(error)
        return tally

    def open(self) -> list[Tally]:
        return [tally for tally in self._by_kind.values() if tally.is_open()]


class Caller:
    """The failures of one scope."""

    def __init__(self) -> None:
        self.own = Tallies()  # Not yet reported to this scope.
        self.unreported = Tallies()  # Not yet reported to anybody.
        self.told_at = 0  # The value of `clock` at its latest flush that failed.


class Flush:
    """A call of `flush` that waits for outcomes, or without a scope, of `close`."""

    def __init__(self, scope: Scope | None) -> None:
        self.scope = scope
        self.error: WaxwingError | None = None

    def note(self, failures: list[Tally]) -> None:
        """Prefers an unknown outcome, because it is not safe to repeat the records then."""
        for tally in failures:
            if not self.error or not isinstance(tally.error, RejectedError):
                self.error = tally.error


class Ledger:
    def __init__(self) -> None:
        self.waiting: set[Flush] = set()  # Adding and removing need no lock.
        self.senders: WeakSet[Run] = WeakSet()  # The handlers that have called `send`.

        # The totals of what no flush has reported.
        self._of_handlers = Tallies()
        self._of_others = Tallies()

        self._callers: WeakKeyDictionary[Scope, Caller] = WeakKeyDictionary()
        self._failed_runs: set[Run] = set()  # Some may have ended.
        self._outside: deque[Tally] = deque(maxlen=_OUTSIDE_MAX)  # The latest tallies from outside handlers.
        self._failed_at = 0  # The value of `clock` at the latest failure outside handlers.
        self._epoch = 0  # No handler has begun between this value of `clock` and `_failed_at`.

    def add(self, scope: Scope, error: WaxwingError) -> tuple[Tally, Tally]:
        """Counts a failure, and returns the two tallies that have it."""
        caller = self._caller(scope)
        own = caller.own.of(error)

        if isinstance(scope, Run):
            unreported = caller.unreported.of(error)
            unreported.total = self._of_handlers.of(error)
            if scope not in self._failed_runs:
                self._forget_ended_runs()
                self._failed_runs.add(scope)
        else:
            unreported = self._tally_outside_handlers(caller, error)

        own.add(1)
        unreported.add(1)
        return own, unreported

    def _caller(self, scope: Scope) -> Caller:
        return self._callers.get(scope) or self._callers.setdefault(scope, Caller())

    def _forget_ended_runs(self) -> None:
        self._failed_runs = {run for run in self._failed_runs if not run.ended}

    def _tally_outside_handlers(self, caller: Caller, error: WaxwingError) -> Tally:
        # After a gap in the clock, a handler may have begun. It must not get the earlier failures along with this one.
        now = next(clock)
        if now != self._failed_at + 1:
            self._epoch = now
        self._failed_at = now

        tally = caller.unreported.of(error, self._epoch)
        if not tally.total:
            tally.total = self._of_others.of(error)
            tally.error = tally.total.error  # So the many tallies keep few errors alive.
            tally.at = now
            self._outside.append(tally)
        return tally

    def report(self, flush: Flush) -> WaxwingError | None:
        """Returns the error of a waiting flush. Its failures count as reported from now on."""
        failures = self._concerning(flush.scope)
        if not failures:
            return flush.error

        # This flush takes failures away, so first the other waiting ones note those that concern them.
        flush.note(failures)
        for waiting in self.waiting.copy():
            waiting.note(self._concerning(waiting.scope))
        for tally in failures:
            tally.mark_reported()

        if isinstance(flush.scope, Run):
            self._caller(flush.scope).told_at = next(clock)
        return flush.error

    def _concerning(self, scope: Scope | None) -> list[Tally]:
        """Returns the failures for a flush in a scope, or with None, all that nobody has seen."""
        if not scope:
            return self._of_others.open() + self._of_handlers.open()

        caller = self._callers.get(scope) or Caller()
        failures = caller.own.open() + caller.unreported.open()
        if scope.outlived and scope.outlived in self.senders:
            failures += self._concerning(scope.outlived)

        if not isinstance(scope, Run):
            # The caller may be flushing for anybody, even for a handler whose context it lacks.
            failures += self._of_others.open()
            self._forget_ended_runs()
            for run in self._failed_runs:
                failures += self._callers[run].unreported.open()
        elif scope not in self.senders:
            # The handler can only be flushing for a thread or task that lacks its context.
            for tally in reversed(self._outside):
                if tally.at < max(scope.began, caller.told_at):
                    break
                if tally.unread:
                    failures.append(tally)
        return failures

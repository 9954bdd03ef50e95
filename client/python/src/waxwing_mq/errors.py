"""The exceptions. A write that does not return was either rejected, or its outcome is unknown."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any, NamedTuple

from ._wire import DELAY_SECONDS_MAX, seconds


class WaxwingError(Exception):
    """The base of all errors. `code` is a name from docs/reference/errors.md, or "" if the broker has said nothing."""

    def __init__(self, text: str, code: str = "", retryable: bool = False) -> None:
        super().__init__(text)
        self.code = code
        self.retryable = retryable
        """It is safe to repeat the call, and it may succeed after a pause."""


class ConfigError(WaxwingError):
    """The servers, the context or the certificate files cannot be used."""


class RejectedError(WaxwingError):
    """Nothing was done: the record will never appear, and no responder got the request."""


class UnknownOutcomeError(WaxwingError):
    """The write may appear once, or never. Repeat it only with an idempotency key, or if twice does no harm."""


class DeniedError(RejectedError):
    """The policy does not allow it."""


class NotFoundError(RejectedError):
    """The topic, partition or group does not exist."""


class ConflictError(RejectedError):
    """The expected offset is wrong, the idempotency key was used for another record, or other settings exist."""

    next_offset = 0
    """After a wrong expected offset: the offset that the record would get."""


class NoRespondersError(RejectedError):
    """No responder is registered for this topic."""


class UnavailableError(RejectedError):
    """No broker has completed the call in time."""


class RefusedError(RejectedError):
    """The broker refuses this client's certificate, or the client refuses the broker's."""


class ClosedError(RejectedError):
    """The client, the subscription or the consumer is closed."""


class LeaseLostError(RejectedError):
    """The outcome of a fetched job did not count: its lease or time limit had ended, or the group was reset."""


class FailedPublish(NamedTuple):
    """A record of a publish set that is not known to be stored."""

    number: int
    """What `add` has returned for it."""
    topic: str
    error: WaxwingError


class PublishSetError(WaxwingError):
    """Not all records of a publish set are stored. Each failure has its own error, which says if it is retryable."""

    stored = 0
    """How many records are stored."""
    rejected: Sequence[FailedPublish] = ()
    """The records that will never appear, in the order of their numbers."""
    unknown: Sequence[FailedPublish] = ()
    """The records that may appear once, or never."""

    @classmethod
    def of(cls, stored: int, rejected: list[FailedPublish], unknown: list[FailedPublish]) -> PublishSetError:
        first = (unknown or rejected)[0]
        counts = f"{stored} stored, {len(rejected)} rejected, {len(unknown)} unknown"
        error = cls(f"publish set: {counts}; record {first.number}: {first.error}", first.error.code)
        error.stored = stored
        error.rejected = rejected
        error.unknown = unknown
        return error


class MissedRecordsError(WaxwingError):
    """A subscription without `on_notice` misses records, for example after retention. Reading may continue."""


class ResponderError(WaxwingError):
    """A responder got the request and failed."""


class StuckError(WaxwingError):
    """Every handler of a worker has passed its time limit and does not return."""


class Retry(Exception):
    """Raise it in a handler to get the record again after `delay` seconds, or else after the group's back-off."""

    def __init__(self, reason: str = "", delay: float | timedelta | None = None) -> None:
        super().__init__(reason)
        self.delay: float | None = None
        if isinstance(delay, timedelta):
            self.delay = delay.total_seconds()
        elif delay is not None:
            self.delay = float(delay)


class Postpone(Exception):
    """Raise it in a handler to get the record again after `delay` seconds, at most a year. It uses up no attempt.

    It needs cluster version 2. Before that, the worker logs a warning, and releases the record within 5 s.
    """

    def __init__(self, delay: float | timedelta) -> None:
        super().__init__(delay)
        self.delay = seconds("delay", delay, zero=True)
        if self.delay > DELAY_SECONDS_MAX:
            raise ValueError(f"delay is {delay!r}; it must be at most 365 days")


class Reject(Exception):
    """Raise it in a handler, with a reason, for a record that must never be delivered again."""


# For each of the broker's error codes: its name, its exception, and advice for the user.
_CODES: dict[int, tuple[str, type[RejectedError], str]] = {
    1: ("internal", RejectedError, "read the broker's log"),
    2: ("malformed", RejectedError, "report this bug in the client"),
    3: ("unsupported", RejectedError, "upgrade the brokers"),
    4: ("invalid", RejectedError, ""),
    5: ("too_large", RejectedError, "send less"),
    6: ("limit", RejectedError, ""),
    7: ("identity", RejectedError, "run: waxwing cert inspect FILE --identity"),
    8: ("revoked", RejectedError, "get a new certificate with a new key"),
    9: ("denied", DeniedError, "run 'waxwing policy explain', and ask an administrator for the permission"),
    10: ("not_found", NotFoundError, "create it, or correct the name"),
    11: ("exists", ConflictError, "use it as it is, alter it, or choose another name"),
    12: ("recreated", RejectedError, ""),
    13: ("sequence", RejectedError, ""),
    14: ("fenced", RejectedError, ""),
    15: ("conflict", ConflictError, "read the current state, and decide again"),
    16: ("policy_invalid", RejectedError, ""),
    17: ("lockout", RejectedError, ""),
    18: ("full", RejectedError, "free disk space on the brokers"),
    19: ("overloaded", RejectedError, ""),
    20: ("not_leader", RejectedError, ""),
    21: ("no_quorum", RejectedError, "start enough nodes for a majority"),
    22: ("not_caught_up", RejectedError, ""),
    23: ("unknown_outcome", RejectedError, ""),
    24: ("corrupt", RejectedError, "read the broker's log"),
    25: ("trimmed", RejectedError, ""),
    26: ("out_of_range", RejectedError, 'start at "earliest" or "latest"'),
    27: ("shutdown", RejectedError, ""),
    28: ("expired", RejectedError, "renew the certificate; 'waxwing cert agent' does it in time"),
    29: ("timeout", RejectedError, ""),
    30: ("not_member", RejectedError, ""),
    31: ("wrong_cluster", RejectedError, ""),
    32: ("wrong_node", RejectedError, ""),
    33: ("stale", RejectedError, ""),
    34: ("no_responders", NoRespondersError, "start a responder, or check its permission 'consume'"),
    35: ("moved", RejectedError, ""),
    36: ("apart", RejectedError, ""),
    40: ("outdated", RejectedError, ""),
    41: ("old_program", RejectedError, ""),
    47: ("removed", RejectedError, ""),
}
_TEMPORARY = {19, 20, 21, 22, 27, 28, 29, 33}  # After these codes the client retries by itself.


class Failure:
    """An error that the broker has sent in ERROR, REFUSED or EVENT."""

    def __init__(self, number: int, text: str, retry: bool = False, unknown: bool = False) -> None:
        self.code, self._type, advice = _CODES.get(number, (f"code_{number}", RejectedError, ""))
        if self.code == "too_large" and "; " in text:  # The broker has given more exact advice.
            advice = ""
        self.text = f"{text} ({self.code})" + (f"; {advice}" if advice else "")
        self.retry = retry or number in _TEMPORARY
        self.unknown = unknown
        self.next_offset = 0
        self.refused: list[tuple[Failure, bytes]] = []  # For a batch: each reason, with a bitmap of its records.

    @classmethod
    def of(cls, fields: list[Any]) -> Failure:
        """Reads the fields of ERROR."""
        code, outcome, text = fields[:3]
        next_offset, retry = fields[8:10]
        failure = cls(code, text, retry, unknown=outcome == 2)
        failure.next_offset = next_offset
        if len(fields) > 10:
            failure.refused = [(cls(code, text), positions) for code, text, positions, *_ in fields[10]]
        return failure

    def reason_for(self, position: int) -> Failure | None:
        """Returns why the record at this position of a batch is refused, if the broker has named it."""
        byte, bit = divmod(position, 8)
        for reason, positions in self.refused:
            if byte < len(positions) and positions[byte] >> bit & 1:
                return reason
        return None

    def error(self, what: str, uncertain: bool = False) -> WaxwingError:
        """Returns the exception for the caller. `uncertain` says that an earlier attempt may have succeeded."""
        if uncertain or self.unknown:
            return unknown(what, self.text, self.code)

        error = self._type(f"{what}: {self.text}", self.code, self.retry or self.code in ("full", "no_responders"))
        if isinstance(error, ConflictError):
            error.next_offset = self.next_offset
        return error


def unknown(what: str, why: object, code: str = "") -> UnknownOutcomeError:
    return UnknownOutcomeError(
        f"{what}: {why}; it may or may not have happened, so repeat it only if that is safe", code
    )


def shared_producer_error(what: str) -> RejectedError:
    text = f"{what}: not stored, because a copy of this process has used the same producer ID; publish it again"
    return RejectedError(text, "sequence", True)

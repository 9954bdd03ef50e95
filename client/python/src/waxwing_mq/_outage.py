"""The log of failed attempts to connect: one warning, rare reminders, and a line at the end."""

from ._log import log
from ._native import monotonic

_REMIND_SECONDS = 300


class Outage:
    def __init__(self) -> None:
        self._warned_at: float | None = None
        self._warned_of_refusal = False

    def lasts(self, problem: str, is_refusal: bool) -> None:
        """A refusal, as after a change of certificates, needs a person. So the first one waits for no reminder."""
        is_news = is_refusal and not self._warned_of_refusal
        if is_news or self._warned_at is None or monotonic() - self._warned_at >= _REMIND_SECONDS:
            log.warning("cannot connect: %s", problem)
            self._warned_at = monotonic()
            self._warned_of_refusal |= is_refusal

    def end(self, node: str) -> None:
        """Its line is a warning, so that it reaches the same readers."""
        if self._warned_at is not None:
            log.warning("connected again, to %s", node)
        self._warned_at = None
        self._warned_of_refusal = False

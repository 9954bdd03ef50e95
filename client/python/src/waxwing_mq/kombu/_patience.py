"""How long a process waits for the brokers. A web request must fail soon, but a worker that gives up loses work."""

import math
import sys
from typing import Any

from celery import current_task

from .._engine import Engine

_CLOSED_SECONDS = 3  # This covers a quick restart, and leaves time for kombu's own retries.

# With --quiet, Celery may send its signals before it imports the transport.
_is_worker = "celery.apps.beat" in sys.modules or "celery.apps.worker" in sys.modules


def note_worker(**_: Any) -> None:
    """Handles the signals with which Celery starts a worker, a process of its pool, or beat."""
    global _is_worker
    _is_worker = True


def connect(engine: Engine, connect_timeout: float | None) -> None:
    """Waits for a new connection of kombu, which repeats the call as its settings say."""
    timeout = engine.config.timeout

    # A task's first send gets as much time as its later ones.
    if connect_timeout and not (_is_worker and current_task):
        timeout = min(timeout, connect_timeout)

    engine.submit(engine.require_connection(timeout, math.inf if _is_worker else _CLOSED_SECONDS)).result()


def require_open_port(engine: Engine) -> None:
    """Outside workers, raises early if nothing listens at any address. It is called before anything is sent."""
    if not engine.connection and not _is_worker:
        engine.submit(engine.require_connection(engine.config.timeout, _CLOSED_SECONDS)).result()

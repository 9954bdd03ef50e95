"""How long a process waits for the brokers. A web request must fail soon, but a worker that gives up loses work."""

import math
import os
import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Literal, NoReturn

from celery import current_app, current_task
from celery.exceptions import Reject, SoftTimeLimitExceeded
from kombu.exceptions import OperationalError

from .._engine import Engine, backoff
from .._log import log
from .._native import monotonic, thread_id
from .._producer import Topic
from .._signal import Signal
from .._single import Singles
from .._wire import Fields
from ..errors import RejectedError, UnavailableError, UnknownOutcomeError, WaxwingError, unknown
from ._stalls import is_spawned_child, note_stall, noting_stalls, stalled_since

_CLOSED_SECONDS = 3  # This covers a quick restart, and leaves time for kombu's own retries.

# Outside workers, a call waits this long by default. It covers a failover, and ends before a web server's patience.
SENDER_TIMEOUT_SECONDS = 15


def _beat_is_running() -> bool:
    frames = (frame for top in sys._current_frames().values() for frame, _ in traceback.walk_stack(top))
    return any((f.f_globals.get("__name__"), f.f_code.co_qualname) == ("celery.beat", "Service.start") for f in frames)


# Celery's signals set these. Two kinds of processes import the transport only for their first send, which is after
# their signal: a spawned child of a worker, and beat with --quiet.
_is_beat = _beat_is_running()
_is_worker = _is_beat or is_spawned_child()

_event_loop: tuple[int, int] | None = None  # The process and the thread of a prefork worker's event loop.


class SendFailed(Reject):  # type: ignore[misc]
    """Ends a task with acks_late that could not send, so that it runs again later. Celery records no failure."""


class SendTimedOut(Reject, SoftTimeLimitExceeded):  # type: ignore[misc]
    """The soft time limit of a task with acks_late has ended in a waiting send.

    The task can still catch it as a time limit. Celery takes it for a Reject, and so fails no chord and calls no
    errback.
    """


class TimedOut(OperationalError):
    """A send or a declaration outside a worker has used up its timeout. kombu does not repeat it."""


def note_worker(**_: Any) -> None:
    """Handles the signals with which Celery starts a worker or a process of its pool."""
    global _is_worker
    _is_worker = True


def note_beat(**_: Any) -> None:
    """Handles Celery's signal `beat_init`. A worker may also run beat in one of its threads."""
    global _is_beat
    _is_beat = threading.current_thread() is threading.main_thread() or not _is_worker
    note_worker()


def is_worker() -> bool:
    return _is_worker


def runs_tasks() -> bool:
    """Whether this is a worker or a process of its pool. Full queues take more from those, or chains could not end."""
    return _is_worker and not _is_beat


def note_event_loop() -> None:
    """Says that the calling thread runs no tasks, but starts them and enforces their time limits."""
    global _event_loop
    _event_loop = os.getpid(), thread_id()


def in_event_loop() -> bool:
    """Celery sends some errbacks there. If such a send waited for a refusal to pass, the whole worker would stop."""
    return _event_loop == (os.getpid(), thread_id())


def patience_for(error: WaxwingError) -> Literal["unlimited", "bounded", "none"]:
    """Returns how long a worker waits for an error to pass."""
    if error.retryable or error.code in ("full", "expired"):
        return "unlimited"

    # Perhaps only this worker can relieve a limit, by going on with other tasks. A fault may be that of one request.
    if error.code in ("limit", "internal", "corrupt"):
        return "bounded"
    return "none"


def connect(engine: Engine, connect_timeout: float | None) -> None:
    """Waits for a new connection of kombu, which repeats the call as its settings say."""
    timeout = engine.config.timeout
    if connect_timeout and not (_is_worker and current_task):
        timeout = min(timeout, connect_timeout)

    closed_timeout = math.inf if _is_worker else _CLOSED_SECONDS
    repeat_in_task(engine, lambda: engine.submit(engine.require_connection(timeout, closed_timeout)).result())


def require_open_port(engine: Engine) -> None:
    """Outside workers, raises early if nothing listens at any address. It is called before anything is sent."""
    if not engine.connection and not _is_worker:
        engine.submit(engine.require_connection(engine.config.timeout, _CLOSED_SECONDS)).result()


@contextmanager
def single_timeout(engine: Engine) -> Iterator[None]:
    """Outside workers, keeps kombu from multiplying the timeout by its retries. It still repeats quick failures."""
    began = monotonic()
    try:
        yield
    except (UnavailableError, UnknownOutcomeError) as error:
        if _is_worker or monotonic() - began < engine.config.timeout / 2:
            raise
        raise TimedOut(str(error)) from error


def repeat_in_task[T](engine: Engine, call: Callable[[], T]) -> T:
    """For the calls that prepare a send. A worker also makes them when it starts, and there Celery's settings apply."""
    return repeat_in_worker(engine, call) if current_task else call()


def repeat_in_worker[T](engine: Engine, call: Callable[[], T]) -> T:
    """In a worker or beat, repeats a call that has had no effect, for as long as its error deserves."""
    if not _is_worker or in_event_loop():
        return call()

    started = monotonic()
    try:
        return _repeat(engine, call)
    except SoftTimeLimitExceeded as error:
        if stalled_since(started) and _in_late_task():
            raise SendTimedOut("the soft time limit has ended while a send was waiting", requeue=True) from error
        raise


def _repeat[T](engine: Engine, call: Callable[[], T]) -> T:
    deadline = math.inf  # For the errors with bounded patience, from the first of them.
    failures = 0
    while True:
        try:
            with noting_stalls(engine):
                return call()
        except RejectedError as error:
            patience = patience_for(error)
            if patience == "none":
                raise

            if patience == "bounded":
                deadline = min(deadline, engine.deadline())
            is_late = patience == "bounded" and monotonic() >= deadline

            # A warm shutdown waits for tasks. But Celery's event loop must be free in order to begin it.
            is_ending = _shutdown("should_terminate") or (_shutdown("should_stop") and not current_task)
            if is_late or is_ending:
                _end_late_task(error)
                raise

            if not failures:
                log.warning("a send waits, and is repeated: %s", error)

        note_stall()
        _pause(backoff(failures))
        failures += 1


def fail_without_retry(error: WaxwingError) -> NoReturn:
    """Ends a send that may have stored something. kombu repeats a connection error, but never an OperationalError."""
    _end_late_task(error)
    raise OperationalError(str(error)) from error


def _end_late_task(error: WaxwingError) -> None:
    """Raises if the caller is a task that can go back to its queue."""
    if _in_late_task():
        raise SendFailed(str(error), requeue=True) from error


def _in_late_task() -> bool:
    task = current_app.current_worker_task
    return bool(task and task.acks_late and not task.request.is_eager)


def _shutdown(kind: Literal["should_stop", "should_terminate"]) -> bool:
    """Whether Celery was asked for a warm or a cold shutdown. It keeps the exit code there, which may be 0."""
    code = getattr(sys.modules.get("celery.worker.state"), kind, None)
    return code is not None and code is not False


def _pause(seconds: float) -> None:
    """Unlike time.sleep, it lets other greenlets run even if that function is not patched."""
    Signal().block(lambda: False, seconds)


class PatientSingles(Singles):
    """In a worker, a write whose outcome is unknown goes on beyond the timeout.

    Giving up could lose the task, and a new write could store it twice. The broker recognises the same request.
    """

    async def _call(
        self, what: str, kind: int, fields: Fields, topics: Sequence[Topic], deadline: float
    ) -> tuple[Fields, bool]:
        engine = self._engine
        uncertain = False
        failures = 0
        while True:
            try:
                answer, was_repeated = await super()._call(what, kind, fields, topics, deadline)
                return answer, uncertain or was_repeated
            except UnknownOutcomeError as error:
                uncertain = True
                if not self._goes_on(error, deadline):
                    raise
            except RejectedError as error:
                if not uncertain:
                    raise
                if not self._goes_on(error, deadline):
                    raise unknown(what, error, error.code) from error

            await engine.changed.wait(lambda: engine.closed, backoff(failures))
            deadline = engine.deadline()
            failures += 1

    def _goes_on(self, error: WaxwingError, deadline: float) -> bool:
        if not _is_worker or self._engine.closed or _shutdown("should_terminate"):
            return False
        return monotonic() >= deadline or patience_for(error) == "unlimited"

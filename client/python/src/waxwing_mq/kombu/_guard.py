"""Does for a Celery worker what a connection error does with RabbitMQ, and passes its outcomes on without delay.

After such an error, Celery discards its prefetched tasks, and its outcomes are lost. It sees none here, because it
would also give up the running tasks.
"""

import math
import os
import weakref
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery.concurrency import get_implementation, solo
from celery.exceptions import Reject, SoftTimeLimitExceeded, TaskRevokedError, TimeLimitExceeded
from kombu.exceptions import OperationalError

from .._internals import task_buckets, wrapped_error
from .._log import log
from .._native import monotonic
from ._channel import Channel
from ._patience import SendFailed, SendTimedOut, note_event_loop
from ._stalls import stalled_since


def guard_request(sender: Any, request: Any, **_: Any) -> None:
    """Handles Celery's signal `task_received`. It wraps the methods that start and end a task."""
    if isinstance(request.message.channel, Channel):
        guard = _Guard(sender, request)
        request.execute_using_pool = guard.execute_using_pool
        request.on_accepted = guard.on_accepted
        request.on_failure = guard.on_failure
        request.on_timeout = guard.on_timeout
        request.acknowledge = guard.acknowledge
        request.reject = guard.reject

        # Celery makes new buckets whenever a rate limit changes.
        bucket = task_buckets(sender).get(request.name)
        if bucket:
            bucket.pop = partial(_pop_from_bucket, sender, bucket)

        pool = sender.pool
        if isinstance(pool, get_implementation("prefork")):
            note_event_loop()
        elif not isinstance(pool.on_apply, _RejectReporter):
            pool.on_apply = _RejectReporter(pool.on_apply)


class _RejectReporter:
    """Wraps `on_apply` of a pool that runs tasks in this process.

    If the next step of a chain cannot be sent, Celery 5.7 lets Reject escape into the pool. Only prefork reports it.
    """

    def __init__(self, on_apply: Any) -> None:
        self._on_apply = on_apply

    def __call__(self, target: Any, *arguments: Any, **options: Any) -> Any:
        def run(*task_arguments: Any, **task_options: Any) -> Any:
            try:
                return target(*task_arguments, **task_options)
            except SendFailed:
                return True, ExceptionInfo(), 0  # Whether it has failed, its result, and its run time.

        return self._on_apply(run, *arguments, **options)


def _pop_from_bucket(consumer: Any, bucket: Any) -> tuple[Any, int]:
    """Returns the next task that waits for its rate limit, or raises IndexError. Lost tasks must use up no tokens."""
    while True:
        request, tokens = type(bucket).pop(bucket)
        discarded = _discard_if_lost(consumer, request)
        if not discarded:
            return request, tokens


def _discard_if_lost(consumer: Any, request: Any) -> bool:
    channel: Channel = request.message.channel
    released = channel.release_if_lost(request.message.delivery_tag)
    if released:
        consumer.controller.state.task_ready(request)
    return released


class _Guard:
    def __init__(self, consumer: Any, request: Any) -> None:
        self._consumer = consumer
        self._request: Any = weakref.ref(request)  # A cycle would keep the task's arguments in memory.
        self._class = type(request)
        self._tag: int = request.message.delivery_tag
        self._started = math.inf
        self._given_back = False

        self._channel: Channel = request.message.channel
        self._channel.runs_tasks = isinstance(consumer.pool, solo.TaskPool)

        received = self._channel.received(self._tag)
        self._slot = received.slot if received else None

    def execute_using_pool(self, pool: Any, **options: Any) -> Any:
        """With prefork, a task waits before this call. With solo, it runs within it."""
        discarded = _discard_if_lost(self._consumer, self._request())
        if not discarded:
            result = self._class.execute_using_pool(self._request(), pool, **options)
            if self._channel.runs_tasks:
                self._pass_ack_on()
                self._channel.await_outcomes()
            return result

        # Releasing starts the next task. If that happened at once, many lost tasks would overflow the stack.
        semaphore = self._consumer.controller.semaphore
        if semaphore:
            self._consumer.call_soon(semaphore.release)
            self._channel.wake()  # Otherwise the event loop would sleep first.
        return None

    def on_accepted(self, pid: int, time_accepted: float) -> None:
        """With threads or greenlets, a task waits before this call. In a child process it is already running."""
        can_stop = pid == os.getpid() or self._consumer.pool.is_green
        discarded = can_stop and _discard_if_lost(self._consumer, self._request())
        if discarded:  # This error only ends the pool's call. It changes no result.
            raise TaskRevokedError(f"{self._request().id} is not started here, but delivered again")

        self._started = monotonic()
        self._class.on_accepted(self._request(), pid, time_accepted)

    def on_failure(self, exc_info: Any, *arguments: Any, **options: Any) -> Any:
        """Gives back a task that has failed because it could not send, or perhaps because of an outage."""
        error = exc_info.exception
        if isinstance(error, ExceptionWithTraceback):
            error = wrapped_error(error)

        causes = [error, getattr(error, "__cause__", None), getattr(error, "__context__", None)]
        if isinstance(error, Reject):  # That is how `retry` fails.
            causes.append(error.reason)

        if any(isinstance(cause, SendFailed) for cause in causes):
            self._channel.settle_if_open(self._tag, "postpone")
            self._given_back = True
        elif any(isinstance(cause, OperationalError | SoftTimeLimitExceeded | TimeLimitExceeded) for cause in causes):
            self._give_back_after_outage(stalled=any(isinstance(cause, SendTimedOut) for cause in causes))

        # For a failure, Celery would fail the task's chord and call its errbacks, although the task runs again.
        if self._given_back and isinstance(error, TimeLimitExceeded):
            self._end_without_failure()
            return None
        if self._given_back and isinstance(error, Reject):
            error.requeue = True

        try:
            return self._class.on_failure(self._request(), exc_info, *arguments, **options)
        except Exception:
            # Celery sends the errbacks of a rejected task first. If that fails, the task would keep its place for ever.
            if isinstance(error, Reject):
                self.reject(error.requeue)
            raise

    def on_timeout(self, soft: bool, timeout: float) -> None:
        """A task may have spent its time waiting for the end of an outage. Green pools report that only here."""
        if not soft:
            self._give_back_after_outage()

        if self._given_back and not soft:
            self._end_without_failure()
        else:
            self._class.on_timeout(self._request(), soft, timeout)

    def _end_without_failure(self) -> None:
        """Prefork reports a hard time limit twice, and a second call has no effect."""
        self._consumer.controller.state.task_ready(self._request())
        self.reject(requeue=True)

    def _give_back_after_outage(self, stalled: bool = False) -> None:
        """`stalled` says that the task itself has reported a waiting send."""
        if not self._slot or not self._channel.received(self._tag):
            return

        if self._slot.saw_outage:
            self._channel.settle_if_open(self._tag, "redeliver")
        elif stalled or stalled_since(self._started):  # A full disk or a silent network ends no connection.
            self._channel.settle_if_open(self._tag, "retry")
        else:
            return

        self._given_back = True
        log.warning("task %s is given back: it has failed during an outage or a waiting send", self._request().id)

    def acknowledge(self) -> None:
        """Celery leaves outcomes to its event loop, which sleeps on for seconds before release 5.7."""
        self._class.acknowledge(self._request())

        # As with RabbitMQ, solo acknowledges every task only after it has run.
        if not self._channel.runs_tasks:
            self._pass_ack_on()

    def reject(self, requeue: bool = False) -> None:
        request = self._request()
        was_open = not request.acknowledged
        self._class.reject(request, requeue)

        if was_open and request.acknowledged:
            self._channel.settle_if_open(self._tag, "requeue" if requeue else "reject")

    def _pass_ack_on(self) -> None:
        if self._request().acknowledged:
            self._channel.settle_if_open(self._tag, "ack")

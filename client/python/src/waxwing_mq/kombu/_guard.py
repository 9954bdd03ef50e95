"""Keeps a Celery worker from starting a prefetched task that another worker may have by now.

Celery discards such tasks after a connection error. It sees none here, because it would also give up the running ones.
"""

import os
import weakref
from typing import Any

from celery.exceptions import TaskRevokedError

from ._channel import Channel


def guard_request(sender: Any, request: Any, **_: Any) -> None:
    """Handles Celery's signal `task_received`. It puts a check before the two methods that start a task."""
    if isinstance(request.message.channel, Channel):
        guard = _Guard(sender, request)
        request.execute_using_pool = guard.execute_using_pool
        request.on_accepted = guard.on_accepted


class _Guard:
    def __init__(self, consumer: Any, request: Any) -> None:
        self._consumer = consumer
        self._request: Any = weakref.ref(request)  # A cycle would keep the task's arguments in memory.
        self._class = type(request)

    def execute_using_pool(self, pool: Any, **options: Any) -> Any:
        """With prefork, a task waits before this call."""
        discarded = self._discard_if_lost()
        if not discarded:
            return self._class.execute_using_pool(self._request(), pool, **options)

        # Releasing starts the next task. If that happened at once, many lost tasks would overflow the stack.
        semaphore = self._consumer.controller.semaphore
        if semaphore:
            self._consumer.call_soon(semaphore.release)
            self._request().message.channel.wake()  # Otherwise the event loop would sleep first.
        return None

    def on_accepted(self, pid: int, time_accepted: float) -> None:
        """With threads or greenlets, a task waits before this call. In a child process it is already running."""
        can_stop = pid == os.getpid() or self._consumer.pool.is_green
        discarded = can_stop and self._discard_if_lost()
        if discarded:  # This error only ends the pool's call. It changes no result.
            raise TaskRevokedError(f"{self._request().id} is not started here, but delivered again")

        self._class.on_accepted(self._request(), pid, time_accepted)

    def _discard_if_lost(self) -> bool:
        request = self._request()
        released: bool = request.message.channel.release_if_lost(request.message.delivery_tag)
        if released:
            self._consumer.controller.state.task_ready(request)
        return released

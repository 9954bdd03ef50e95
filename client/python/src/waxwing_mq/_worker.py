"""Runs a program's handlers, in its own event loop or in threads, for groups and for responders."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import os
import sys
import threading
import traceback
import types
from abc import abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from typing import Any, TypedDict

from ._engine import Engine
from ._log import log
from ._native import Lock, current_greenlet, green_library, monotonic, thread_id
from ._pending import Watchdog
from ._stream import Stream
from ._termination import stopped_by_signals, wake_for_signals
from .errors import ClosedError, Postpone, Reject, Retry
from .records import Delivery, Duration, Message, Request

_NO_SPAN = nullcontext()

LEAVE_SECONDS = 3  # How long a stopping worker waits for the broker's last answers.

# Inside a handler, this is the engine of its worker.
handling: contextvars.ContextVar[Engine | None] = contextvars.ContextVar("waxwing_handling", default=None)


class WorkerOptions(TypedDict, total=False):
    concurrency: int
    """Handlers that run at once: 1 for a group and 16 for a responder by default."""
    grace: Duration
    """Seconds for which running handlers may go on after a stop; 10 by default."""
    handle_signals: bool
    """Stop and return at SIGTERM or SIGINT, and then stop the other workers too. It works only in the main thread."""


class Slot[Job: Message | Request]:
    """One task or thread that runs handlers."""

    def __init__(self) -> None:
        self.job: Job | None = None
        self.since = 0.0  # When the job started.
        self.abandoned = False  # The worker no longer waits for this job.
        self.exited = False  # A handler has asked the program to end, so this slot takes no more jobs.
        self.task: asyncio.Task[None] | None = None
        self.cancelled = False  # The worker has cancelled the task in order to interrupt this job.

        # Where the handler runs, for `stack`.
        self.thread_id = 0
        self.greenlet: Any = None
        self.awaitable: Any = None

    def stack(self) -> types.TracebackType | None:
        """Returns where the handler is now. Any thread may call it."""
        frames: list[types.FrameType | None] = []  # The innermost comes first.
        coroutine = self.awaitable
        while getattr(coroutine, "cr_suspended", False):
            frames.insert(0, coroutine.cr_frame)
            coroutine = coroutine.cr_await

        # A greenlet has a frame of its own only while it waits.
        innermost = getattr(self.greenlet, "gr_frame", None)
        if not innermost and self.thread_id != thread_id():  # A frame that refers to itself would never be freed.
            innermost = sys._current_frames().get(self.thread_id)
        if innermost and not frames:
            frames = [frame for frame, _ in traceback.walk_stack(innermost)]

        stack = None
        for frame in filter(None, frames):  # A coroutine that has just ended has no frame.
            stack = types.TracebackType(stack, frame, frame.f_lasti, frame.f_lineno or 0)
        return stack

    def interrupt(self) -> None:
        """Cancels an async handler, from any thread. A handler that runs in a thread cannot be interrupted."""
        task = self.task
        if task:
            with suppress(RuntimeError):  # The loop is closed.
                task.get_loop().call_soon_threadsafe(self._cancel, self.job)

    def _cancel(self, job: Job | None) -> None:
        # The task may have started another job since `interrupt` was called.
        if self.task and self.job is job and not self.cancelled:
            self.cancelled = True
            self.task.cancel()
            if isinstance(job, Delivery):
                job._is_interrupted = True


class Worker[Job: Message | Request](Stream):
    _group = ""  # A responder has none.

    __slots__ = ("lock",)  # See Lock.

    def __init__(self, engine: Engine, what: str, options: dict[str, Any], concurrency: int) -> None:
        super().__init__(engine, what)
        concurrency = options.get("concurrency", concurrency)
        if not 1 <= concurrency <= 10_000:
            raise ValueError(f"concurrency is {concurrency}; it must be from 1 to 10,000")

        self.options = options
        self._grace: float = options.get("grace", 10)
        self.slots: list[Slot[Job]] = [Slot() for _ in range(concurrency)]
        self.stopping = False
        self._caller: asyncio.Task[Any] | None = None  # The task of run_async.
        self.lock = Lock()  # Guards the queue and the slots.
        self.queue: deque[Job] = deque()

    @abstractmethod
    def finish(self, slot: Slot[Job], job: Job, result: Any, error: BaseException | None) -> None:
        """Reports the outcome of a handler, and frees its slot. It runs in the handler's thread."""

    @abstractmethod
    async def withdraw(self) -> None:
        """Makes sure that no more jobs are queued."""

    @abstractmethod
    async def leave(self) -> None:
        """Sends the last outcomes."""

    async def open(self) -> None:
        if not self.ended:
            self.engine.locks.add(self.lock)
        await super().open()

    def _take(self, slot: Slot[Job]) -> Job | None:
        with self.lock:
            if not self.queue:
                return None
            slot.job = self.queue.popleft()
            slot.since = monotonic()
            slot.abandoned = False
            return slot.job

    def _span_of(self, job: Job) -> AbstractContextManager[object]:
        tracer = self.engine.config.tracer
        return tracer._handling(job, self._group) if tracer else _NO_SPAN

    def _ready(self) -> bool:
        return bool(self.queue) or self.ended

    def _is_idle(self) -> bool:
        with self.lock:
            return not self.queue and all(slot.job is None for slot in self.slots)

    async def stop(self, grace: float | None = None) -> None:
        """Stops gracefully: takes no more jobs, gives running handlers `grace` seconds, and sends their outcomes."""
        if self.stopping:
            await self.signal.wait(lambda: self.ended)
            return

        self.stopping = True
        try:
            await self.withdraw()

            grace = self._grace if grace is None else grace
            if not await self.signal.wait(lambda: self.ended or self._is_idle(), grace):
                log.warning("%s: handlers are still running after %g s, and are interrupted", self.what, grace)
                self.interrupt_all()
                await self.signal.wait(self._is_idle, 1)

            await self.leave()
        finally:
            self.end(None)

    def interrupt_all(self) -> None:
        with self.lock:
            self.queue.clear()
            for slot in self.slots:
                if slot.job is not None:
                    self.interrupt_locked(slot, slot.job)

    def interrupt_locked(self, slot: Slot[Job], job: Job) -> None:
        slot.interrupt()

    def end(self, error: BaseException | None) -> None:
        super().end(error)
        self.interrupt_all()
        self.engine.locks.discard(self.lock)

    def request_stop(self) -> None:
        """Starts a graceful stop. Any thread or signal handler may call it."""
        self.engine.soon(lambda: self.end(None) if self.engine.closed else self.engine.spawn(self.stop()))

    def _thread(self, slot: Slot[Job], handler: Callable[[Job], Any], loop: asyncio.AbstractEventLoop | None) -> None:
        """Runs jobs in one slot's thread until the worker ends. `loop` is the caller's event loop, if it has one."""
        handling.set(self.engine)
        slot.thread_id = thread_id()
        slot.greenlet = current_greenlet()

        # Unlike a thread, a greenlet lives on in a forked child. It must not run the parent's jobs there.
        while not self.ended and not slot.exited and (slot.greenlet is None or self.engine.pid == os.getpid()):
            job = self._take(slot)
            if job is None:
                self.signal.block(self._ready)
            else:
                contextvars.copy_context().run(self._handle, slot, job, handler, loop)

    def _handle(
        self, slot: Slot[Job], job: Job, handler: Callable[[Job], Any], loop: asyncio.AbstractEventLoop | None
    ) -> None:
        try:
            with self._span_of(job):
                result = handler(job)
                # A lambda may return an awaitable. Then the work is not done.
                if result is not None and inspect.isawaitable(result):
                    if not loop:
                        raise TypeError("the handler has returned an awaitable; use AsyncClient")
                    result = asyncio.run_coroutine_threadsafe(self._await(slot, job, result), loop).result()
        except BaseException as error:
            self._fail(slot, job, error)
        else:
            self.finish(slot, job, result, None)

    async def _await(self, slot: Slot[Job], job: Job, awaitable: Awaitable[Any]) -> Any:
        """Awaits what a handler in a thread has returned. The worker can interrupt that like an async handler."""
        slot.task = asyncio.current_task()
        slot.awaitable = awaitable
        try:
            return await awaitable
        except BaseException:
            self._stop_if_loop_ends(slot, job)
            raise
        finally:
            slot.task = slot.awaitable = None
            slot.cancelled = False

    async def _task(self, slot: Slot[Job], handler: Callable[[Job], Awaitable[Any]]) -> None:
        """Runs jobs in one slot's task until the worker ends."""
        handling.set(self.engine)
        slot.task = asyncio.current_task()  # An eager task runs before `create_task` has returned it.
        assert slot.task
        slot.thread_id = thread_id()
        yield_at = 0.0
        while not self.ended and not slot.exited:
            job = self._take(slot)
            if job is None:
                await self.signal.wait(self._ready)
                continue

            await _within(contextvars.copy_context(), self._handle_async(slot, job, handler))

            # Any cancellation was meant only for that job. The task goes on with the next one.
            slot.awaitable = None
            slot.cancelled = False
            while slot.task.cancelling():
                slot.task.uncancel()

            # A handler that never waits must not starve the event loop, so yield every 5 ms.
            if slot.since > yield_at:
                await asyncio.sleep(0)
                yield_at = monotonic() + 0.005

    async def _handle_async(self, slot: Slot[Job], job: Job, handler: Callable[[Job], Awaitable[Any]]) -> None:
        try:
            with self._span_of(job):
                slot.awaitable = handler(job)
                result = await slot.awaitable
                # The handler may lack an await. Then the work is not done.
                while result is not None and inspect.isawaitable(result):
                    slot.awaitable = result
                    result = await result
        except BaseException as error:
            loop_ends = self._stop_if_loop_ends(slot, job)
            self._fail(slot, job, error)
            if loop_ends:
                slot.exited = True
                raise
        else:
            self.finish(slot, job, result, None)

    def _stop_if_loop_ends(self, slot: Slot[Job], job: Job) -> bool:
        """If others have cancelled both the handler and the caller, gives the job back, stops, and returns True."""
        assert slot.task and self._caller
        if slot.task.cancelling() <= int(slot.cancelled) or not self._caller.cancelling():
            return False

        self.request_stop()
        with self.lock:
            self.interrupt_locked(slot, job)
        return True

    def _fail(self, slot: Slot[Job], job: Job, error: BaseException) -> None:
        self.finish(slot, job, None, error)
        if _ends_program(error):  # The caller of the worker raises it.
            slot.exited = True
            self.error = error
            self.request_stop()

    def _on_task_done(self, slot: Slot[Job], task: asyncio.Task[None]) -> None:
        assert self._caller
        if self.ended or slot.exited or self._caller.cancelling():
            return

        cause = None if task.cancelled() else task.exception()
        self._die(cause or ClosedError(f"{self.what}: its task was canceled; cancel only the task that has called it"))

    def _die(self, error: BaseException) -> None:
        """Ends a worker that has lost a slot outside its handler. Otherwise it would look alive, and do nothing."""
        log.error("%s: the worker has failed: %s", self.what, reason_of(error), exc_info=error)
        self.error = self.error or error
        self.request_stop()

    def _start_threads(self, handler: Callable[[Job], Any], loop: asyncio.AbstractEventLoop | None) -> None:
        def run(slot: Slot[Job]) -> None:
            try:
                self._thread(slot, handler, loop)
            except BaseException as error:
                self._die(error)

        for slot in self.slots:
            arguments = run, slot
            threading.Thread(target=contextvars.copy_context().run, args=arguments, name=self.what, daemon=True).start()

    def run(self, handler: Callable[[Job], Any]) -> None:
        _check_handler(handler)
        if inspect.iscoroutinefunction(handler):
            raise TypeError("the handler is async; use AsyncClient")

        with stopped_by_signals(self.request_stop, self.options.get("handle_signals", False)):
            try:
                self._start_threads(handler, None)
                self.engine.submit(self.open()).result()
                self.signal.block(lambda: self.ended)
            finally:
                # After an exception such as KeyboardInterrupt, the worker still stops gracefully.
                self._stop_from_caller()
                Watchdog(self.engine, self._grace).block(self.signal, lambda: self.ended or self.engine.closed)

        if self.error:
            raise self.error

    async def run_async(self, handler: Callable[[Job], Any]) -> None:
        _check_handler(handler)
        with stopped_by_signals(self.request_stop, self.options.get("handle_signals", False)):
            self._caller = asyncio.current_task()
            waker = asyncio.create_task(wake_for_signals())
            try:
                if inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(type(handler).__call__):
                    for slot in self.slots:
                        slot.task = asyncio.create_task(self._task(slot, handler), name=self.what)
                        slot.task.add_done_callback(partial(self._on_task_done, slot))
                else:
                    self._start_threads(handler, asyncio.get_running_loop())

                await self.engine.submit(self.open())
                await self.signal.wait(lambda: self.ended)
            finally:
                waker.cancel()
                self._stop_from_caller()
                await Watchdog(self.engine, self._grace).wait(self.signal, lambda: self.ended)

        if self.error:
            raise self.error

    def _stop_from_caller(self) -> None:
        self.request_stop()
        if self.engine.closed:  # The engine may have stopped before it knew this worker.
            self.ended = True
            self.signal.notify()


@types.coroutine
def _within(context: contextvars.Context, work: Coroutine[Any, Any, None]) -> Generator[Any]:
    """Awaits work, and runs each of its steps in a context. A task would do that too, but costs turns of the loop."""
    error = None
    while True:
        try:
            awaited = context.run(work.send, None) if error is None else context.run(work.throw, error)
        except StopIteration:
            return

        try:
            error = None
            yield awaited
        except BaseException as thrown:
            error = thrown


def _ends_program(error: BaseException) -> bool:
    """Whether it is an exception such as SystemExit. The timeouts of gevent and eventlet only look like one."""
    library = green_library()
    if library and isinstance(error, sys.modules[library].Timeout):
        return False
    return not isinstance(error, Exception | asyncio.CancelledError)


def _check_handler(handler: object) -> None:
    """Refuses a handler that would fail every record, or acknowledge it without running, as a generator would."""
    if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise TypeError(f"the handler is {handler!r}; it must be a function, without yield")


def outcome_of(error: BaseException) -> BaseException:
    """Returns the strictest member of an exception group that has only Reject, Retry and Postpone, or else the error.

    A TaskGroup wraps what its tasks raise, and even what its own block raises.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error

    members = [outcome_of(member) for member in error.exceptions]
    if not all(isinstance(member, Reject | Retry | Postpone) for member in members):
        return error

    def strictness(member: BaseException) -> tuple[bool, bool, float]:
        return isinstance(member, Reject), isinstance(member, Retry), getattr(member, "delay", None) or 0

    return max(members, key=strictness)


def reason_of(error: BaseException) -> str:
    with suppress(Exception):  # Its __str__ may be faulty, too.
        if isinstance(error, BaseExceptionGroup):  # Its own text only counts the errors.
            return f"{type(error).__name__}: {error.message}: {'; '.join(map(reason_of, error.exceptions))}"
        return str(error) if isinstance(error, Retry | Reject) else f"{type(error).__name__}: {error}"
    return type(error).__name__

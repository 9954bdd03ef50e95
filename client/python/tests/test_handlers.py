"""What surrounds a handler: its context, its signals and children, its interruption, and the log of its failure."""

import asyncio
import contextvars
import gc
import queue
import signal
import threading
import weakref
from collections.abc import Callable
from typing import Any

import pytest
from support import PATIENCE, background, fill, line, output_of, program, responds, running, settled, until

import waxwing_mq as mq
from waxwing_mq import AsyncClient, Client, Delivery
from waxwing_mq._worker import reason_of

tenant: contextvars.ContextVar[object] = contextvars.ContextVar("tenant")


@pytest.mark.parametrize("kind", ["blocking", "async", "lambda", "unawaited"])
def test_each_job_and_request_starts_in_a_copy_of_the_workers_context(waxwing: Client, name: str, kind: str) -> None:
    fill(waxwing, name, 3)
    seen = []

    def blocking(message: object) -> None:
        seen.append(tenant.get())
        tenant.set(message)

    async def suspending(message: object) -> None:
        blocking(message)
        await asyncio.sleep(0)
        assert tenant.get() is message

    async def unawaited(message: object) -> object:
        return suspending(message)

    handlers: dict[str, Any] = {"blocking": blocking, "async": suspending, "lambda": lambda job: suspending(job)}
    handlers["unawaited"] = unawaited

    async def main() -> None:
        async with asyncio.TaskGroup() as tasks, AsyncClient() as client:
            tenant.set("web request")
            await client.connect()

            tenant.set("worker")
            tasks.create_task(client.consume(name, handlers[kind]))
            tasks.create_task(client.respond(name, handlers[kind], concurrency=1))
            await asyncio.to_thread(until, lambda: responds(waxwing, name))
            await client.request(name, "")
            await asyncio.to_thread(settled, waxwing, name)

    asyncio.run(main())
    assert seen == ["worker"] * 5


def test_the_connection_does_not_keep_the_context_that_has_opened_it(name: str) -> None:
    def web_request() -> Callable[[], object]:
        secret = threading.Event()
        tenant.set(secret)
        client.publish(name, "")
        return weakref.ref(secret)

    with Client() as client:
        secret = contextvars.copy_context().run(web_request)
        gc.collect()
        assert secret() is None


@pytest.mark.parametrize("error", [ValueError, mq.Retry, mq.Reject])
def test_a_failed_job_logs_its_cause_and_stack(
    waxwing: Client, name: str, error: type[Exception], caplog: pytest.LogCaptureFixture
) -> None:
    def charge_card(_: Delivery) -> None:
        raise error("declined") from KeyError(name)

    fill(waxwing, name, 1, max_deliver=1)
    background(lambda: waxwing.consume(name, charge_card))
    until(lambda: waxwing.describe_group(name).dead)

    for text in f"{error.__name__}: declined", f"KeyError: '{name}'", "in charge_card":
        assert text in caplog.text


@pytest.mark.parametrize("kind", ["blocking", "async", "blocks_the_loop"])
def test_the_time_limit_logs_where_the_handler_hangs(
    waxwing: Client, name: str, kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    fill(waxwing, name, 1, max_deliver=1)

    def hang_blocking(_: Delivery) -> None:
        until(lambda: "time limit" in caplog.text)

    async def hang_async(_: Delivery) -> None:
        await asyncio.Event().wait()

    async def hang_blocks_the_loop(job: Delivery) -> None:
        hang_blocking(job)

    async def main(handler: Any) -> None:
        async with asyncio.TaskGroup() as tasks, AsyncClient() as client:
            tasks.create_task(client.consume(name, handler, time_limit=1))
            await asyncio.to_thread(until, lambda: "time limit" in caplog.text)

    asyncio.run(main(locals()[f"hang_{kind}"]))
    (failure,) = (record for record in caplog.records if "has failed" in record.getMessage())
    assert f"in hang_{kind}" in caplog.handler.format(failure)


@pytest.mark.parametrize("error", [mq.Retry, mq.Reject])
@pytest.mark.parametrize("kind", ["async", "lambda"])
def test_an_interrupted_job_has_not_failed(waxwing: Client, name: str, kind: str, error: type[Exception]) -> None:
    fill(waxwing, name, 1, max_deliver=1)
    client = AsyncClient()
    interrupted = asyncio.Event()

    async def handle(_: Delivery) -> None:
        try:
            await client.close()
            await asyncio.Event().wait()
        except BaseException as cause:
            interrupted.set()
            raise error("something went wrong") from cause

    async def main() -> None:
        await client.consume(name, handle if kind == "async" else lambda job: handle(job), grace=0)
        await asyncio.wait_for(interrupted.wait(), PATIENCE)

    asyncio.run(main())
    assert waxwing.describe_group(name).dead == 0

    again = queue.Queue[Delivery]()
    background(lambda: waxwing.consume(name, again.put))
    assert again.get(timeout=PATIENCE).attempt == 1


def test_a_failed_task_group_fails_its_job_and_not_the_worker(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, backoff=[0.001])
    client = AsyncClient()
    attempts = []

    async def fail() -> None:
        raise ValueError

    async def handle(job: Delivery) -> None:
        attempts.append(job.attempt)
        if job.attempt == 2:
            await client.close()
            return

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())

    asyncio.run(client.consume(name, handle))
    assert attempts == [1, 2]


def test_the_children_of_a_job_get_the_former_signal_handlers(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    source = f"""
        import multiprocessing, signal, time, waxwing_mq
        fork = multiprocessing.get_context("fork")
        def own(*_):
            pass
        def handle(job):
            with fork.Pool(1) as pool:
                print(pool.map(signal.getsignal, [signal.SIGTERM, signal.SIGINT]) == [signal.SIG_DFL, own])
                pool.apply_async(time.sleep, [3600])
            for _ in range(10):  # The signal arrives before the child has begun to run.
                child = fork.Process(target=time.sleep, args=[3600])
                child.start()
                child.terminate()
                child.join()
            print(child.exitcode, signal.pthread_sigmask(signal.SIG_BLOCK, []))
            signal.raise_signal(signal.SIGTERM)
        signal.signal(signal.SIGINT, own)
        waxwing_mq.Client().consume("{name}", handle, handle_signals=True)
        print(signal.getsignal(signal.SIGINT) is own)
    """
    assert output_of(source) == ["True", f"-{signal.SIGTERM} set()", "True"]


@pytest.mark.parametrize("main", ["with_threads()", "asyncio.run(with_tasks())"])
def test_a_signal_also_stops_a_responder_after_the_last_job(waxwing: Client, name: str, main: str) -> None:
    fill(waxwing, name, 0)
    source = f"""
        import asyncio, signal, threading, time, waxwing_mq
        client = waxwing_mq.Client()
        def handle(job):
            signal.raise_signal(signal.SIGTERM)
            while signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
                time.sleep(0.01)
            print(client.request("{name}", "").text(), flush=True)
        def with_threads():
            threading.Thread(target=client.respond, args=["{name}", lambda _: "answer"]).start()
            client.consume("{name}", handle, handle_signals=True, grace={PATIENCE})
        async def with_tasks():
            async with waxwing_mq.AsyncClient() as one, waxwing_mq.AsyncClient() as other:
                worker = one.consume("{name}", handle, handle_signals=True, grace={PATIENCE})
                await asyncio.gather(worker, other.respond("{name}", lambda _: "answer"))
        {main}
    """
    with running(*program(source)) as process:
        until(lambda: responds(waxwing, name))
        waxwing.publish(name, "")
        assert line(process) == "answer"
        assert process.wait(PATIENCE) == 0


@pytest.mark.parametrize("in_thread", [False, True])
def test_a_worker_that_dies_inside_the_library_raises_and_logs(
    waxwing: Client, name: str, in_thread: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    fill(waxwing, name, 1)
    monkeypatch.setattr("waxwing_mq._worker.Worker._take", lambda *_: 1 / 0)

    async def handle(job: object) -> None:
        pass

    async def main() -> None:
        async with AsyncClient() as client:
            await client.consume(name, print if in_thread else handle)

    with pytest.raises(ZeroDivisionError):
        asyncio.run(main())
    assert "the worker has failed" in caplog.text


def test_the_reason_names_the_errors_of_a_task_group() -> None:
    error = ExceptionGroup("unhandled", [ValueError("no iban"), ExceptionGroup("inner", [KeyError(7)])])
    assert reason_of(error) == "ExceptionGroup: unhandled: ValueError: no iban; ExceptionGroup: inner: KeyError: 7"

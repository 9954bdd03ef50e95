"""Who learns of a record of `send` that has failed."""

import asyncio
import gc
import inspect
import logging
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import partial

import anyio.to_thread
import pytest
import uvloop
from support import PATIENCE, background, fill, responds, settled, until

import waxwing_mq as mq
from waxwing_mq import AsyncClient, Client

TOO_LARGE = "x" * 2000


@pytest.fixture
def small(waxwing: Client, name: str) -> str:
    """A topic for which the broker refuses TOO_LARGE."""
    waxwing.create_topic(f"{name}.small", max_message_bytes=1000)
    return f"{name}.small"


def result_of(job: mq.Delivery) -> str:
    return TOO_LARGE if job.offset % 2 else "fits"


def test_each_blocking_handler_gets_its_own_failure(waxwing: Client, name: str, small: str) -> None:
    fill(waxwing, name, 100)
    flushed: set[int] = set()

    def handle(job: mq.Delivery) -> None:
        client.send(small, result_of(job))
        with suppress(mq.RejectedError):
            client.flush()
            flushed.add(job.offset)

    with Client() as client:
        background(lambda: client.consume(name, handle, concurrency=8))
        settled(waxwing, name)

    assert flushed == set(range(0, 100, 2))


def test_a_handler_gets_the_failures_of_its_tasks_in_any_client(waxwing: Client, name: str, small: str) -> None:
    fill(waxwing, name, 100)
    source, sink = AsyncClient(), AsyncClient()
    flushed: set[int] = set()

    async def send(job: mq.Delivery) -> None:
        await sink.send(small, result_of(job))

    async def handle(job: mq.Delivery) -> None:
        await asyncio.create_task(send(job))
        with suppress(mq.RejectedError):
            await sink.flush()
            flushed.add(job.offset)

    async def main() -> None:
        async with sink, source:
            worker = asyncio.create_task(source.consume(name, handle, concurrency=8))
            await asyncio.to_thread(settled, waxwing, name)
        await worker

    asyncio.run(main())
    assert flushed == set(range(0, 100, 2))


def test_what_a_handler_leaves_is_raised_by_close_and_not_in_the_next_run(
    waxwing: Client, name: str, small: str
) -> None:
    client = Client()

    def handle(request: mq.Request) -> None:
        if request.body:
            client.send(small, request.body)
        else:
            client.flush()

    background(lambda: client.respond(name, handle, concurrency=1))
    until(lambda: responds(waxwing, name))
    waxwing.request(name, TOO_LARGE)
    waxwing.request(name, "")

    with pytest.raises(mq.RejectedError, match="too_large"):
        client.close()


def test_no_other_thread_takes_a_failure_away(waxwing: Client, small: str) -> None:
    receipt = waxwing.send(small, TOO_LARGE)
    with ThreadPoolExecutor(1) as other:
        other.submit(waxwing.send, small, "fits").result()
        other.submit(waxwing.flush).result()

    assert isinstance(background(waxwing.flush).exception(PATIENCE), mq.RejectedError)  # It has sent nothing.
    assert isinstance(background(receipt.result).exception(PATIENCE), mq.RejectedError)
    with pytest.raises(mq.RejectedError):
        waxwing.flush()
    waxwing.flush()


def test_concurrent_flushes_of_a_task_all_fail(small: str) -> None:
    async def bystander(client: AsyncClient) -> None:
        await client.send(small, "fits")
        await client.flush()

    async def main() -> None:
        async with AsyncClient() as client:
            assert inspect.iscoroutinefunction(client.send) and inspect.iscoroutinefunction(client.flush)
            await asyncio.gather(client.send(small, "fits"), client.send(small, TOO_LARGE))
            await asyncio.create_task(bystander(client))

            flushes = [asyncio.wait_for(client.flush(), PATIENCE) for _ in range(3)]
            outcomes = await asyncio.gather(*flushes, return_exceptions=True)
            assert [type(outcome) for outcome in outcomes] == [mq.RejectedError] * 3

            await asyncio.gather(await client.send(small, TOO_LARGE), return_exceptions=True)
            await client.flush()

    asyncio.run(main())


def test_a_receipt_reports_only_its_own_record(waxwing: Client, name: str) -> None:
    receipts = [waxwing.send(name, "", partition=7) for _ in range(100)]  # Whole batches fail.
    for receipt in (receipts[:50] + receipts[51:]) * 2:
        with pytest.raises(mq.NotFoundError):
            receipt.result()

    with pytest.raises(mq.NotFoundError):
        waxwing.flush()


def test_unseen_failures_are_all_counted_and_take_no_memory(small: str, caplog: pytest.LogCaptureFixture) -> None:
    def errors_in_memory() -> int:
        gc.collect()
        return sum(type(thing) is mq.RejectedError for thing in gc.get_objects())

    caplog.set_level(logging.CRITICAL, "waxwing_mq")
    client = Client()
    before = errors_in_memory()
    receipts = [client.send(small, TOO_LARGE) for _ in range(1100)]
    until(receipts[-1].done)

    for receipt in receipts[:1000]:
        with pytest.raises(mq.RejectedError):
            receipt.result()
    receipts.clear()

    assert errors_in_memory() - before < 10
    with pytest.raises(mq.RejectedError):
        client.close()


async def flush_fails(client: AsyncClient) -> bool:
    try:
        await client.flush()
    except mq.RejectedError:
        return True
    return False


@pytest.mark.parametrize("outside", ["send", "flush"])
def test_a_handler_may_use_a_thread_without_its_context(waxwing: Client, name: str, small: str, outside: str) -> None:
    fill(waxwing, name, 8)
    client = Client()
    all_failed = threading.Barrier(8, timeout=PATIENCE)
    flushed: set[int] = set()

    def handle(job: mq.Delivery) -> None:
        if job.offset < 8:
            send = partial(client.send, small, TOO_LARGE)
            receipt = pool.submit(send).result() if outside == "send" else send()
            until(receipt.done)
            all_failed.wait()

        with suppress(mq.RejectedError):
            if outside == "flush":
                pool.submit(client.flush).result()
            else:
                client.flush()
            flushed.add(job.offset)

    with ThreadPoolExecutor(1) as pool:
        background(lambda: client.consume(name, handle, concurrency=8))
        settled(waxwing, name)
        waxwing.publish(name, "after the failures")
        settled(waxwing, name)

    with suppress(mq.RejectedError):
        client.close()
    assert flushed == {8}


@pytest.mark.parametrize("sends_too", [False, True])
def test_each_task_learns_what_its_helper_has_left(small: str, sends_too: bool) -> None:
    client = AsyncClient()
    all_sent, in_turn = asyncio.Barrier(8), asyncio.Lock()

    async def helper() -> None:
        await client.send(small, TOO_LARGE)

    async def request() -> list[bool]:
        if sends_too:
            await client.send(small, "fits")
        await asyncio.create_task(helper())
        await all_sent.wait()

        async with in_turn:
            return [await flush_fails(client), await flush_fails(client)]

    async def main() -> None:
        async with client:
            assert await asyncio.gather(*(request() for _ in range(8))) == [[True, False]] * 8
            assert not await asyncio.create_task(flush_fails(client))

    asyncio.run(main())


def test_a_helper_may_return_its_receipt(small: str) -> None:
    async def helper(client: AsyncClient) -> mq.Receipt:
        return await client.send(small, TOO_LARGE)

    async def main() -> None:
        async with AsyncClient() as client:
            receipt = await asyncio.create_task(helper(client))
            with pytest.raises(mq.RejectedError):
                await receipt
            await client.flush()

    asyncio.run(main())


def test_each_task_that_flushes_for_others_is_told_once(small: str) -> None:
    in_turn = asyncio.Lock()

    async def request(client: AsyncClient) -> list[bool]:
        async with in_turn:
            return [await flush_fails(client), await flush_fails(client)]

    async def main() -> None:
        async with AsyncClient() as client:
            await client.send(small, TOO_LARGE)
            assert await asyncio.gather(*(request(client) for _ in range(2))) == [[True, False]] * 2
            assert not await asyncio.create_task(flush_fails(client))

    asyncio.run(main())


def test_a_thread_of_asyncio_keeps_no_failure_to_itself(small: str) -> None:
    async def main() -> None:
        with Client() as client:
            client.send(small, "fits")
            await asyncio.to_thread(client.send, small, TOO_LARGE)
            with pytest.raises(mq.RejectedError):
                client.flush()

    asyncio.run(main())


def in_executor(call: Callable[[], object]) -> Awaitable[object]:
    return asyncio.get_running_loop().run_in_executor(None, call)


IN_THREAD: dict[str, Callable[[Callable[[], object]], Awaitable[object]]] = {
    "to_thread": asyncio.to_thread,
    "anyio": anyio.to_thread.run_sync,
    "executor": in_executor,
    "gather": lambda call: asyncio.gather(in_executor(call)),
    "own task": lambda call: asyncio.gather(asyncio.to_thread(call)),
    "shield": lambda call: asyncio.shield(in_executor(call)),
    "wait_for": lambda call: asyncio.wait_for(in_executor(call), PATIENCE),
}


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("way", IN_THREAD)
def test_a_pooled_thread_flushes_for_the_task_that_awaits_it(
    small: str, way: str, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    in_thread = IN_THREAD[way]
    bodies = ["fits", TOO_LARGE] * 10
    all_have_sent = asyncio.Barrier(len(bodies))
    in_turn = asyncio.Lock()

    async def is_stored(body: str) -> bool:
        await in_thread(partial(client.send, small, body))
        await all_have_sent.wait()

        async with in_turn:
            with suppress(mq.RejectedError):
                await in_thread(client.flush)
                return True
        return False

    async def main() -> list[bool]:
        return await asyncio.gather(*map(is_stored, bodies))

    with Client() as client, asyncio.Runner(loop_factory=new_loop) as runner:
        assert runner.run(main()) == [True, False] * 10


def test_the_pooled_calls_of_one_task_take_no_failure_from_each_other(small: str) -> None:
    turn = threading.Barrier(2, timeout=PATIENCE)

    def fail() -> None:
        client.send(small, TOO_LARGE)
        turn.wait()
        turn.wait()
        with pytest.raises(mq.RejectedError):
            client.flush()

    def succeed() -> None:
        turn.wait()
        client.send(small, "fits")
        client.flush()
        turn.wait()

    async def main() -> None:
        await asyncio.gather(in_executor(fail), in_executor(succeed))

    with Client() as client:
        asyncio.run(main())


def test_a_pooled_thread_that_outlives_its_task_still_gets_its_failure(small: str) -> None:
    turn = threading.Barrier(2, timeout=PATIENCE)
    codes: list[str] = []

    def work() -> None:
        client.send(small, TOO_LARGE)
        turn.wait()
        turn.wait()
        try:
            client.flush()
        except mq.RejectedError as error:
            codes.append(error.code)

    async def main() -> None:
        task = asyncio.create_task(asyncio.to_thread(work))
        await asyncio.to_thread(turn.wait)
        task.cancel()
        await asyncio.wait([task])

        with suppress(mq.RejectedError):
            client.flush()
        turn.wait()

    with Client() as client:
        asyncio.run(main())
    assert codes == ["too_large"]


@pytest.mark.parametrize("unread", [0, 1])
def test_a_receipt_counts_as_seen_after_many_senders_have_ended(
    small: str, unread: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("waxwing_mq._scope._SWEEP_SCOPES", 2)
    client = Client()

    def send_two() -> list[mq.Receipt]:
        return [client.send(small, TOO_LARGE) for _ in range(2)]

    async def main() -> list[mq.Receipt]:
        # With this many, the client drops the scopes that have ended.
        pairs = await asyncio.gather(*(asyncio.to_thread(send_two) for _ in range(10)))
        return [receipt for pair in pairs for receipt in pair]

    receipts = asyncio.run(main())
    until(receipts[-1].done)

    for receipt in receipts[unread:] * 2:
        with pytest.raises(mq.RejectedError):
            receipt.result()

    with pytest.raises(mq.RejectedError) if unread else nullcontext():
        client.close()

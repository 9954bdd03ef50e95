"""Who learns of a record of `send` that has failed."""

import asyncio
import contextvars
import gc
import inspect
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import partial

import pytest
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
    client.flush()

    with pytest.raises(mq.RejectedError, match="too_large"):
        client.close()


def test_no_other_thread_takes_a_failure_away(waxwing: Client, small: str) -> None:
    waxwing.send(small, TOO_LARGE)
    assert isinstance(background(waxwing.flush).exception(PATIENCE), mq.RejectedError)
    background(waxwing.flush).result(PATIENCE)

    with pytest.raises(mq.RejectedError):
        waxwing.flush()
    waxwing.flush()


def test_a_flush_raises_what_a_thread_pool_has_sent(waxwing: Client, small: str) -> None:
    waxwing.send(small, "fits")
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(partial(waxwing.send, small), [TOO_LARGE] * 100))

        with pytest.raises(mq.RejectedError):
            waxwing.flush()
        waxwing.flush()


def test_concurrent_flushes_of_a_task_all_fail(small: str) -> None:
    async def bystander(client: AsyncClient) -> None:
        await client.send(small, "fits")
        assert await flush_fails(client)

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
    count = 8 if outside == "send" else 1  # Outside handlers, only the first flush gets the failures of others.
    fill(waxwing, name, count)
    client = Client()
    all_failed = threading.Barrier(count, timeout=PATIENCE)
    flushed: set[int] = set()

    def handle(job: mq.Delivery) -> None:
        if job.offset < count:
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

    client.close()
    assert flushed == {count}


def test_each_task_learns_of_its_own_failure_once(small: str) -> None:
    client = AsyncClient()
    all_sent, in_turn = asyncio.Barrier(8), asyncio.Lock()

    async def request() -> list[bool]:
        await client.send(small, TOO_LARGE)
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


def test_each_task_that_waits_in_a_flush_is_told_once(small: str) -> None:
    async def request(client: AsyncClient) -> list[bool]:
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
def test_a_receipt_counts_as_seen_after_many_senders_have_ended(small: str, unread: int) -> None:
    client = Client()

    def send_two() -> list[mq.Receipt]:
        return [client.send(small, TOO_LARGE) for _ in range(2)]

    async def main() -> list[mq.Receipt]:
        pairs = await asyncio.gather(*(asyncio.to_thread(send_two) for _ in range(10)))
        return [receipt for pair in pairs for receipt in pair]

    receipts = asyncio.run(main())
    until(receipts[-1].done)

    for receipt in receipts[unread:] * 2:
        with pytest.raises(mq.RejectedError):
            receipt.result()

    with pytest.raises(mq.RejectedError) if unread else nullcontext():
        client.close()


def test_a_task_that_outlives_its_handler_is_outside_handlers(waxwing: Client, name: str, small: str) -> None:
    fill(waxwing, name, 1)
    kept: list[contextvars.Context] = []

    def handle(_: mq.Delivery) -> None:
        kept.append(contextvars.copy_context())
        client.send(small, TOO_LARGE)

    with Client() as client:
        background(lambda: client.consume(name, handle))
        settled(waxwing, name)
        with pytest.raises(mq.RejectedError):
            kept[0].run(client.flush)

        kept[0].run(client.send, small, TOO_LARGE)
        assert isinstance(background(client.flush).exception(PATIENCE), mq.RejectedError)

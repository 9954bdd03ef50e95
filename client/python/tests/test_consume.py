import asyncio
import queue
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from support import PATIENCE, Proxy, background, bodies, cli, fill, numbers, settled, until

import waxwing_mq as mq
from waxwing_mq import AsyncClient, Client, Delivery
from waxwing_mq.testing import Broker


def test_handlers_run_side_by_side_and_get_each_record_once(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 20_000)
    together, seen = threading.Barrier(4), []

    def handle(record: Delivery) -> None:
        if record.offset < 4:
            together.wait(PATIENCE)
        seen.append(record.text())

    background(lambda: waxwing.consume(name, handle, concurrency=4))
    settled(waxwing, name)
    assert sorted(seen, key=int) == numbers(20_000)


def test_failures_are_retried_and_keep_their_reasons(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 3, max_deliver=2, backoff=[0.01], dead_letter=f"{name}.dead")
    times = []

    def handle(record: Delivery) -> None:
        if record.offset == 0:
            raise ValueError("\ud800" + "😀" * 600 + " at last")
        if record.offset == 1:
            raise mq.Reject("hopeless")
        times.append(time.monotonic())
        if record.attempt == 1:
            raise mq.Retry("not yet", delay=0.5)

    background(lambda: waxwing.consume(name, handle))
    letters = waxwing.subscribe(f"{name}.dead", start="earliest")
    origins = {o.offset: o for _ in range(2) if (o := letters.next(PATIENCE).origin)}
    assert "ValueError: ?😀" in origins[0].reason and origins[0].attempts == 2
    assert origins[0].reason.endswith("😀 at last")
    assert "hopeless" in origins[1].reason and origins[1].attempts == 1
    settled(waxwing, name)
    assert times[1] - times[0] > 0.4


def test_a_handler_that_blocks_the_event_loop_keeps_its_record(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, ack_wait=1.5)
    attempts = []

    async def main() -> None:
        async def handle(record: Delivery) -> None:
            attempts.append(record.attempt)
            background(lambda: waxwing.consume(name, lambda again: attempts.append(again.attempt)))
            time.sleep(4.5)
            await client.close()

        async with AsyncClient() as client:
            await client.consume(name, handle)

    asyncio.run(main())
    settled(waxwing, name)
    assert attempts == [1]


def test_a_hung_async_handler_is_cancelled_at_its_time_limit(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, backoff=[0.01])
    attempts = []

    async def main() -> None:
        async def handle(record: Delivery) -> None:
            attempts.append(record.attempt)
            await (asyncio.Event().wait() if record.attempt == 1 else client.close())

        async with AsyncClient() as client:
            await client.consume(name, handle, time_limit=0.5)

    asyncio.run(main())
    assert attempts == [1, 2] and waxwing.describe_group(name).pending == 0


def test_a_hung_thread_loses_its_record_and_ends_its_worker(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, backoff=[0.01])
    release, got = threading.Event(), queue.Queue[Delivery]()

    def hang(record: Delivery) -> None:
        got.put(record)
        release.wait()

    hung = background(lambda: waxwing.consume(name, hang, time_limit=0.5))
    first = got.get(timeout=PATIENCE)
    background(lambda: waxwing.consume(name, got.put))
    assert got.get(timeout=PATIENCE).attempt == 2 and first.lease_lost
    assert isinstance(hung.exception(PATIENCE), mq.StuckError)
    release.set()


def test_a_stop_lets_handlers_finish_and_gives_the_rest_back(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 10)

    async def main() -> None:
        started, stopping = asyncio.Barrier(3), asyncio.Event()

        async def handle(record: Delivery) -> None:
            await started.wait()
            await stopping.wait()
            await asyncio.sleep(0.2 if record.offset == 0 else PATIENCE)

        async with AsyncClient() as client:
            worker = asyncio.create_task(client.consume(name, handle, concurrency=2, grace=2))
            await started.wait()
            worker.cancel()
            stopping.set()
            with pytest.raises(asyncio.CancelledError):
                await worker
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())
    rest: list[Delivery] = []
    background(lambda: waxwing.consume(name, rest.append))
    settled(waxwing, name)
    assert sorted((record.offset, record.attempt) for record in rest) == [(i, 1) for i in range(1, 10)]


def test_a_handler_that_returns_at_its_interruption_has_not_finished(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, max_deliver=1)

    async def main() -> None:
        async def handle(_: Delivery) -> None:
            worker.cancel()
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(PATIENCE)

        async with AsyncClient() as client:
            worker = asyncio.create_task(client.consume(name, handle, grace=0.1))
            with pytest.raises(asyncio.CancelledError):
                await worker

    asyncio.run(main())
    again: list[Delivery] = []
    background(lambda: waxwing.consume(name, again.append))
    settled(waxwing, name)
    assert [record.attempt for record in again] == [1]


def test_a_handler_that_cancels_its_own_task_fails_only_its_job(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, backoff=[0.01])

    async def main() -> int:
        attempts = asyncio.Queue[int]()

        async def handle(record: Delivery) -> None:
            if record.attempt == 1:
                asyncio.current_task().cancel()
                await asyncio.sleep(PATIENCE)
            attempts.put_nowait(record.attempt)

        async with AsyncClient() as client:
            worker = asyncio.create_task(client.consume(name, handle))
            worker.add_done_callback(lambda _: attempts.shutdown())
            return await asyncio.wait_for(attempts.get(), PATIENCE)

    assert asyncio.run(main()) == 2


def test_consuming_goes_on_after_three_cuts(waxwing: Client, proxy: Proxy, name: str) -> None:
    fill(waxwing, name, 3000)
    seen = []

    def handle(record: Delivery) -> None:
        seen.append(record.text())
        if len(seen) in (500, 1500, 2500):
            before = proxy.accepted
            proxy.cut()
            until(lambda: proxy.accepted > before)

    with Client(servers=proxy.address, discovery=False) as client:
        background(lambda: client.consume(name, handle))
        settled(waxwing, name)
    assert proxy.accepted == 4 and sorted(seen, key=int) == numbers(3000)


def test_a_worker_without_a_connection_reports_the_lost_lease(waxwing: Client, proxy: Proxy, name: str) -> None:
    fill(waxwing, name, 1)
    got = queue.Queue[Delivery]()

    def handle(record: Delivery) -> None:
        if not proxy.down and proxy.accepted == 1:
            proxy.down = True
            proxy.cut()
            until(lambda: record.lease_lost)
            proxy.down = False
            raise InterruptedError
        got.put(record)

    with Client(servers=proxy.address, discovery=False) as client:
        background(lambda: client.consume(name, handle))
        assert got.get(timeout=PATIENCE).offset == 0
        settled(waxwing, name)


def test_a_handler_that_never_learns_of_the_lost_lease_acknowledges(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    runs: list[Delivery] = []

    def handle(record: Delivery) -> None:
        runs.append(record)
        record._lease_lost = True

    background(lambda: waxwing.consume(name, handle))
    settled(waxwing, name)
    assert len(runs) == 1


def test_a_worker_follows_a_reset_and_ends_with_its_group(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    fill(waxwing, name, 3)
    seen: list[str] = []
    worker = background(lambda: waxwing.consume(name, lambda record: seen.append(record.text())))
    settled(waxwing, name)
    cli(waxwing_broker, "group", "reset", name, "--to", "earliest", "--yes")
    settled(waxwing, name)
    assert seen == numbers(3) * 2
    cli(waxwing_broker, "group", "rm", name, "--yes")
    assert isinstance(worker.exception(PATIENCE), mq.NotFoundError)
    with pytest.raises(mq.NotFoundError):
        waxwing.consume(name, print)


def test_a_handler_may_close_the_client_or_exit(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    with pytest.raises(SystemExit):
        waxwing.consume(name, lambda _: sys.exit(3))
    assert waxwing.describe_group(name).pending == 1
    with Client() as client:

        def handle(record: Delivery) -> None:
            client.close()
            client.publish(f"{name}.out", "a handler may still publish")

        client.consume(name, handle, grace=3 * PATIENCE)
    assert waxwing.describe_group(name).pending == 0 and len(bodies(waxwing, f"{name}.out")) == 1
    with pytest.raises(mq.ClosedError):
        client.publish(name, "")


def test_a_lambda_that_returns_a_coroutine_is_awaited(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)

    async def main() -> None:
        got = asyncio.Queue[Delivery]()
        async with AsyncClient() as client:
            worker = asyncio.create_task(client.consume(name, lambda record: got.put(record)))
            assert (await asyncio.wait_for(got.get(), PATIENCE)).text() == "0"
        await worker

    asyncio.run(main())


def test_requests_have_four_outcomes(waxwing: Client, name: str) -> None:
    with pytest.raises(mq.NoRespondersError):
        waxwing.request(f"{name}.a", "")

    async def answer(request: mq.Request) -> mq.Response:
        if request.body == b"hang":
            await asyncio.Event().wait()
        return mq.Response(str(1 // int(request.text())), headers={"caller": request.publisher})

    async def main() -> None:
        async with AsyncClient() as client:
            responder = asyncio.create_task(client.respond(f"{name}.*", answer, concurrency=1))
            reply = None
            while not reply:
                with suppress(mq.NoRespondersError):
                    reply = await client.request(f"{name}.a", "1")
            me = (await client.connect()).identity
            assert (reply.body, reply.responder, reply.header("caller")) == (b"1", me, me.encode())
            with pytest.raises(mq.ResponderError, match="ZeroDivisionError"):
                await client.request(f"{name}.a", "0")
            with pytest.raises(mq.UnknownOutcomeError):
                await client.request(f"{name}.a", "hang", timeout=1)
            assert (await client.request(f"{name}.b", "2")).text() == "0"
        await responder

    asyncio.run(main())


def test_a_worker_survives_whatever_a_handler_raises(waxwing: Client, name: str) -> None:
    class Unprintable(Exception):
        def __str__(self) -> str:
            raise ValueError

    def handle(record: Delivery) -> None:
        if record.attempt == 1:
            raise mq.Retry("soon", delay=timedelta(milliseconds=1))
        if record.attempt == 2:
            raise mq.Retry("soon", delay="1")  # type: ignore[arg-type]
        if record.attempt == 3:
            raise Unprintable

    fill(waxwing, name, 1, backoff=[0.001], max_deliver=10)
    with Client(timeout=timedelta(minutes=1)) as client:
        background(lambda: client.consume(name, handle, time_limit=timedelta(hours=1), grace=timedelta(seconds=1)))
        settled(waxwing, name)


def test_wrong_options_and_handlers_are_refused_before_they_get_a_record(name: str) -> None:
    def generator(record: Delivery) -> Iterator[None]:
        yield

    client: Any = Client()
    calls: dict[str, Callable[[], object]] = {
        "concurency": lambda: client.consume(name, print, concurency=8),
        "time_limit": lambda: client.consume(name, print, time_limit=0),
        "grace": lambda: client.consume(name, print, grace="10s"),
        "must be a function": lambda: client.consume(name, None),
        "yield": lambda: client.consume(name, generator),
        "offset": lambda: client.subscribe(name, offset=3),
        "buffer_bytes": lambda: client.subscribe(name, buffer_bytes=0),
        "timeout": lambda: Client(timeout=-1),
        "ttl": lambda: client.publish(name, "", ttl=0),
        "partition": lambda: client.publish(name, "", partition=0.5),
        "retention": lambda: client.create_topic(name, retention=1),
    }
    with client:
        for text, call in calls.items():
            with pytest.raises((TypeError, ValueError), match=text):
                call()


def test_a_job_keeps_its_lease_while_its_publishes_wait_for_the_quota(
    waxwing: Client, waxwing_broker: Broker, tmp_path: Path, name: str
) -> None:
    fill(waxwing, name, 1, ack_wait=3)
    policy, limited = waxwing_broker.dir / "dev/policy.yaml", tmp_path / "policy.yaml"
    quota = 'quotas:\n  - {identity: "spiffe://dev.waxwing.local/client/*", publish: 50KiB/s}\n'
    limited.write_text(policy.read_text() + quota)
    lost: queue.Queue[bool] = queue.Queue()

    def handle(record: Delivery) -> None:
        for _ in range(2):  # The second one waits for 10 s, and the extensions wait behind it.
            waxwing.publish(f"{name}.results", bytes(500 << 10))
        lost.put(record.lease_lost)

    cli(waxwing_broker, "policy", "apply", "-f", limited, "--yes")
    try:
        background(lambda: waxwing.consume(name, handle))
        assert not lost.get(timeout=PATIENCE)
        settled(waxwing, name)
        assert lost.empty()
    finally:
        cli(waxwing_broker, "policy", "apply", "-f", policy, "--yes")

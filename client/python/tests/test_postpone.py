"""Postponing a job without using up an attempt."""

import asyncio
from datetime import timedelta
from typing import Any

import pytest
from support import Proxy, background, fetch_all, fill, settled

from waxwing_mq import AsyncClient, Client, Delivery, Postpone, Reject, Retry


def test_postponing_keeps_the_attempt_and_the_order(
    waxwing: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    fill(waxwing, name, 0, max_deliver=1, order="key")
    waxwing.publish(name, "first", key="k")
    waxwing.publish(name, "second", key="k")
    runs = []

    def handle(job: Delivery) -> None:
        runs.append((job.text(), job.attempt, job.postponed))
        if len(runs) < 3:
            raise Postpone(0.05)

    background(lambda: waxwing.consume(name, handle, concurrency=2))
    settled(waxwing, name)
    assert runs == [("first", 1, 0), ("first", 1, 1), ("first", 1, 2), ("second", 1, 0)]
    assert name not in caplog.text


def test_the_tasks_of_a_task_group_choose_the_outcome(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1, max_deliver=4, backoff=[0.001])
    errors_of_runs: list[list[Exception]] = [
        [Postpone(0), ExceptionGroup("nested", [Postpone(0.01)])],
        [Postpone(3600), ValueError()],
        [Postpone(0), Retry()],
        [Retry(), Reject("no use")],
    ]
    attempts = []

    async def fail(error: Exception) -> None:
        raise error

    async def handle(job: Delivery) -> None:
        attempts.append(job.attempt)
        async with asyncio.TaskGroup() as tasks:
            for error in errors_of_runs.pop(0):
                tasks.create_task(fail(error))

    async def main() -> None:
        async with AsyncClient() as client:
            worker = asyncio.create_task(client.consume(name, handle))
            await asyncio.to_thread(settled, waxwing, name)
        await worker

    asyncio.run(main())
    assert attempts == [1, 1, 2, 3]
    assert [record.reason for record in waxwing.list_dead(name)] == ["no use"]


def test_postponements_survive_a_lost_connection(waxwing: Client, name: str, proxy: Proxy) -> None:
    fill(waxwing, name, 1, max_deliver=1)
    with Client(servers=proxy.address, discovery=False) as client, client.open_consumer(name) as consumer:
        (job,) = fetch_all(consumer, 1)
        job.postpone(0).result()

        # The member rejoins with a delivery whose number differs from its attempt.
        (job,) = fetch_all(consumer, 1)
        proxy.cut()
        assert consumer.fetch(1, wait=1) == []

        proxy.forget()
        settlement = job.postpone(timedelta(hours=1))
        client.health(0.1)  # The postponement is sent before this request, and is lost.
        proxy.cut()
        settlement.result()

        assert consumer.fetch(1, wait=0.5) == []
        group = waxwing.describe_group(name)
        assert (group.pending, group.dead, group.in_flight) == (1, 0, 0)


@pytest.mark.parametrize("delay", [-1, float("nan"), timedelta(days=366), None])
def test_an_impossible_delay_is_refused(delay: Any) -> None:
    with pytest.raises(ValueError, match="delay is"):
        Postpone(delay)

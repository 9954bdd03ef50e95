"""A job that has started outlasts its TTL, and has no time limit unless the program sets one."""

import asyncio
import threading
import time

import pytest
from kombu.connection import Connection
from kombu.entity import Queue
from support import PATIENCE, Proxy, background, fill, settled, until

import waxwing_mq.kombu  # noqa: F401 - It registers the transport.
from waxwing_mq import AsyncClient, Client, Delivery, _worker
from waxwing_mq._native import monotonic

TTL = 2
WORK_SECONDS = 1.5  # Long enough for the client to check its time limits.


def publish_brief_job(client: Client, name: str) -> None:
    fill(client, name, 0)
    client.publish(name, "job", ttl=TTL)


def expect_job_after_its_ttl(client: Client, name: str) -> None:
    time.sleep(TTL)
    with client.open_consumer(name) as consumer:
        assert [(job.text(), job.attempt) for job in consumer.fetch(1, 10)] == [("job", 1)]


def test_a_job_whose_thread_outlasts_a_stop_does_not_expire(waxwing: Client, name: str) -> None:
    publish_brief_job(waxwing, name)
    started, release = threading.Event(), threading.Event()

    def handle(_: Delivery) -> None:
        started.set()
        release.wait()

    with Client() as client:
        background(lambda: client.consume(name, handle, grace=0))
        assert started.wait(PATIENCE)

    expect_job_after_its_ttl(waxwing, name)
    release.set()


def test_a_job_that_a_stop_cancels_does_not_expire(waxwing: Client, name: str) -> None:
    publish_brief_job(waxwing, name)

    async def main() -> None:
        started = asyncio.Event()

        async def handle(_: Delivery) -> None:
            started.set()
            await asyncio.Event().wait()

        async with AsyncClient() as client:
            worker = asyncio.create_task(client.consume(name, handle, grace=0))
            await started.wait()
        await worker

    asyncio.run(main())
    expect_job_after_its_ttl(waxwing, name)


def test_a_job_that_is_released_without_a_connection_does_not_expire(waxwing: Client, proxy: Proxy, name: str) -> None:
    publish_brief_job(waxwing, name)
    with Client(servers=proxy.address, discovery=False) as client, client.open_consumer(name) as consumer:
        (job,) = consumer.fetch(1)
        proxy.down = True
        proxy.cut()
        until(lambda: not consumer._fetcher.accepted)
        job.release()
        proxy.down = False

    expect_job_after_its_ttl(waxwing, name)


def test_a_message_that_kombu_has_only_prefetched_expires(waxwing: Client, name: str) -> None:
    group = f"{name}.queue.q"
    with Connection(f"waxwing:///{name}") as connection:
        connection.Producer().publish("brief", routing_key="q", declare=[Queue("q")], expiration=TTL)
        with connection.Consumer([Queue("q")], on_message=print):
            until(lambda: waxwing.describe_group(group).in_flight == 1)
            time.sleep(TTL)

    with waxwing.open_consumer(group) as consumer:
        assert consumer.fetch(1, 1) == []


@pytest.fixture
def jobs_began_yesterday(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_worker, "monotonic", lambda: monotonic() - 86_400)


@pytest.mark.usefixtures("jobs_began_yesterday")
def test_a_handler_has_no_time_limit_by_default(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    lost: list[bool] = []

    def handle(job: Delivery) -> None:
        time.sleep(WORK_SECONDS)
        lost.append(job.lease_lost)

    background(lambda: waxwing.consume(name, handle))
    until(lambda: lost)
    assert lost == [False]
    settled(waxwing, name)


@pytest.mark.usefixtures("jobs_began_yesterday")
def test_a_fetched_job_has_no_time_limit_by_default(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    with waxwing.open_consumer(name) as consumer:
        (job,) = consumer.fetch(1)
        time.sleep(WORK_SECONDS)
        job.ack().result()
    assert waxwing.describe_group(name).pending == 0

"""Fetching batches, and settling them by hand."""

import asyncio
import weakref
from contextlib import suppress

import pytest
from support import PATIENCE, Proxy, background, cli, fetch_all, fill, numbers, until

from waxwing_mq import AsyncClient, Client, ClosedError, LeaseLostError, NotFoundError, UnknownOutcomeError
from waxwing_mq.testing import Broker


def test_batches_are_settled_after_a_flush(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 3000)
    seen: list[str] = []
    sizes = set()

    with waxwing.open_consumer(name) as consumer:
        while len(seen) < 3000:
            jobs = consumer.fetch(100)
            sizes.add(len(jobs))
            for job in jobs:
                seen.append(job.text())
                job.ack()
        consumer.flush()

        assert waxwing.describe_group(name).pending == 0
        assert sorted(seen, key=int) == numbers(3000)
        assert max(sizes) == 100
        assert consumer.fetch(100, wait=0) == []


def test_each_outcome_has_its_effect(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 4, backoff=[3600])
    with waxwing.open_consumer(name) as consumer:
        acked, retried, rejected, released = fetch_all(consumer, 4)
        assert acked.ack() is acked.ack()
        acked.release()
        with pytest.raises(RuntimeError, match="ack was called before"):
            acked.retry()

        retried.retry("busy", delay=0).result()
        rejected.reject("bad").result()
        released.release()

        assert [(job.text(), job.attempt) for job in fetch_all(consumer, 2)] == [("1", 2), ("3", 1)]
        group = waxwing.describe_group(name)
        assert (group.pending, group.dead) == (2, 1)


def test_a_job_outlasts_the_ack_wait_and_a_lost_connection(waxwing: Client, name: str, proxy: Proxy) -> None:
    fill(waxwing, name, 1, ack_wait=3)
    with Client(servers=proxy.address, discovery=False) as client, client.open_consumer(name) as consumer:
        (job,) = fetch_all(consumer, 1)
        proxy.cut()
        with waxwing.open_consumer(name) as other:
            assert other.fetch(1, wait=7) == []
        job.ack().result()


def test_an_ack_is_confirmed_only_by_the_broker(waxwing: Client, name: str, proxy: Proxy) -> None:
    fill(waxwing, name, 2)
    with Client(servers=proxy.address, discovery=False) as client:
        consumer = client.open_consumer(name)
        first, second = fetch_all(consumer, 2)

        proxy.mute = True
        settlement = first.ack()
        until(lambda: waxwing.describe_group(name).pending == 1)
        assert not settlement.done()
        proxy.cut()
        settlement.result()

        proxy.close()
        second.ack()

    with pytest.raises(UnknownOutcomeError, match=f"ack <Job {name}/0@1>"):
        consumer.flush()


def test_a_consumer_that_does_not_fetch_hoards_nothing(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 200, ack_wait=3600)
    with waxwing.open_consumer(name) as idle:
        for job in fetch_all(idle, 100):
            job.ack()
        idle.flush()

        with waxwing.open_consumer(name) as other:
            assert {job.attempt for job in fetch_all(other, 100)} == {1}


def test_a_forgotten_job_fails_at_the_time_limit(waxwing: Client, name: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("ERROR", "waxwing_mq")  # A captured warning would keep its job alive.
    fill(waxwing, name, 2, max_deliver=1)
    with waxwing.open_consumer(name, time_limit=0.1) as consumer:
        late, forgotten = fetch_all(consumer, 2)
        reference = weakref.ref(forgotten)
        del forgotten
        until(lambda: waxwing.describe_group(name).dead == 2)
        assert late.lease_lost
        until(lambda: reference() is None)  # The warning holds its job until the log thread has dropped it.

        late.ack()
        with pytest.raises(LeaseLostError):
            consumer.flush()
        consumer.flush()


def test_an_ack_from_before_a_reset_does_not_count(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    fill(waxwing, name, 1)
    with waxwing.open_consumer(name) as consumer:
        (old,) = fetch_all(consumer, 1)
        cli(waxwing_broker, "group", "reset", name, "--to", "earliest", "-y")
        (new,) = fetch_all(consumer, 1)

        with pytest.raises(LeaseLostError):
            old.ack().result()
        assert waxwing.describe_group(name).pending == 1
        new.ack()


def test_an_ack_fails_after_another_member_has_got_the_job(waxwing: Client, name: str, proxy: Proxy) -> None:
    fill(waxwing, name, 1, ack_wait=2)
    with Client(servers=proxy.address, discovery=False) as client, client.open_consumer(name) as consumer:
        (job,) = fetch_all(consumer, 1)
        proxy.down = True
        proxy.cut()
        settlement = job.ack()

        with waxwing.open_consumer(name) as other:
            fetch_all(other, 1)
            proxy.down = False
            with pytest.raises(LeaseLostError):
                settlement.result()


def test_closing_counts_only_the_attempts_of_unsettled_jobs(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 2)
    with waxwing.open_consumer(name) as consumer:
        kept, released = fetch_all(consumer, 2)
        released.release()
    with pytest.raises(ClosedError):
        kept.ack()

    attempts = {}
    with waxwing.open_consumer(name) as consumer:
        for _ in range(2):
            (job,) = fetch_all(consumer, 1)
            attempts[job.text()] = job.attempt
            job.ack()
    assert attempts == {"0": 2, "1": 1}


def test_a_waiting_fetch_learns_why_the_consumer_has_ended(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    fill(waxwing, name, 0)
    with Client() as client:
        closed = client.open_consumer(name)
        waiting = background(lambda: closed.fetch(1, wait=3600))
    assert isinstance(waiting.exception(PATIENCE), ClosedError)

    with waxwing.open_consumer(name) as consumer:
        waiting = background(lambda: consumer.fetch(1, wait=3600))
        cli(waxwing_broker, "group", "rm", name, "-y")
        assert isinstance(waiting.exception(PATIENCE), NotFoundError)

    with pytest.raises(NotFoundError):
        waxwing.open_consumer(name)


def test_a_dropped_consumer_leaves_after_its_last_job(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    (job,) = fetch_all(waxwing.open_consumer(name), 1)
    job.ack().result()
    del job
    until(lambda: waxwing.describe_group(name).members == 0)


def test_a_cancelled_fetch_takes_nothing(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 0, ack_wait=3600, max_deliver=1)

    async def main() -> None:
        async with AsyncClient() as client, client.open_consumer(name) as consumer:
            fetching = asyncio.create_task(consumer.fetch(1))
            await asyncio.sleep(0)

            # The loop is blocked, so the record reaches a call that cannot return it.
            waxwing.publish(name, "job")
            until(lambda: consumer._fetcher.slots[0].job)
            fetching.cancel()
            with suppress(asyncio.CancelledError):
                await fetching

            (job,) = await consumer.fetch(1, PATIENCE)
            assert job.attempt == 1
            await job.ack()
            assert waxwing.describe_group(name).pending == 0

    asyncio.run(main())


def test_a_job_that_fetch_has_not_returned_does_not_count_at_closing(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 0)

    async def main() -> None:
        client = AsyncClient()
        consumer = await client.open_consumer(name)
        fetching = asyncio.create_task(consumer.fetch(1))
        await asyncio.sleep(0)

        # The loop stays blocked from before the record arrives until the client is closed.
        waxwing.publish(name, "job")
        until(lambda: consumer._fetcher.slots[0].job)
        background(lambda: asyncio.run(client.close())).result(PATIENCE)
        with pytest.raises(ClosedError):
            await fetching

    asyncio.run(main())
    with waxwing.open_consumer(name) as consumer:
        assert fetch_all(consumer, 1)[0].attempt == 1


def test_the_flush_of_another_thread_takes_no_failure_away(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 1)
    with waxwing.open_consumer(name, time_limit=0.1) as consumer:
        (job,) = fetch_all(consumer, 1)
        until(lambda: job.lease_lost)
        job.ack()

        assert isinstance(background(consumer.flush).exception(PATIENCE), LeaseLostError)
        with pytest.raises(LeaseLostError):
            consumer.flush()


@pytest.mark.parametrize("end", ["retry", "reject", "close"])
def test_a_job_that_the_client_has_interrupted_uses_no_attempt(waxwing: Client, name: str, end: str) -> None:
    fill(waxwing, name, 1, max_deliver=1, ack_wait=3600)
    with waxwing.open_consumer(name) as consumer:
        (job,) = fetch_all(consumer, 1)

        # As without a majority, the broker's answer is overdue, but it keeps the record for this member.
        consumer._fetcher.engine.soon(consumer._fetcher._expect_answer_within, 0)
        until(lambda: job.lease_lost)
        if end != "close":
            with pytest.raises(LeaseLostError):
                getattr(job, end)("interrupted").result()

    until(lambda: waxwing.describe_group(name).in_flight == 0)
    assert waxwing.describe_group(name).dead == 0

"""Who learns of a queued record that has failed: its set, its receipt, or else `close`."""

import asyncio
import gc
import logging
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from typing import Any

import pytest
from support import Proxy, until

import waxwing_mq as mq
from waxwing_mq import AsyncClient, Client

TOO_LARGE = "x" * 2000


@pytest.fixture
def small(waxwing: Client, name: str) -> str:
    """A topic for which the broker refuses TOO_LARGE."""
    waxwing.create_topic(f"{name}.small", max_message_bytes=1000)
    return f"{name}.small"


def in_memory(kind: type) -> int:
    gc.collect()
    return sum(type(thing) is kind for thing in gc.get_objects())


def test_concurrent_requests_get_exactly_their_own_failures(small: str) -> None:
    async def request(client: AsyncClient, bad: int) -> list[int]:
        records = client.publish_set()
        numbers = await asyncio.gather(*(records.add(small, TOO_LARGE if i == bad else "fits") for i in range(4)))
        try:
            await asyncio.wait_for(records.wait(), None)
        except mq.PublishSetError as error:
            assert (error.stored, error.unknown, error.code) == (3, [], "too_large")
            return [numbers.index(failure.number) for failure in error.rejected]
        return []

    async def main() -> None:
        async with AsyncClient() as client:
            for _ in range(5):
                outcomes = await asyncio.gather(*(request(client, bad) for bad in range(8)))
                assert outcomes == [[0], [1], [2], [3], [], [], [], []]

    asyncio.run(main())


def test_threads_share_a_set_and_every_wait_reports_its_failures(waxwing: Client, small: str) -> None:
    records = waxwing.publish_set()
    with ThreadPoolExecutor(8) as pool:
        numbers = list(pool.map(lambda i: records.add(small, "fits" if i % 100 else TOO_LARGE), range(3000)))
    assert sorted(numbers) == list(range(3000))

    for _ in range(2):
        with pytest.raises(mq.PublishSetError, match="2970 stored, 30 rejected, 0 unknown") as raised:
            records.wait()

        error = pickle.loads(pickle.dumps(raised.value))
        assert [failure.number for failure in error.rejected] == sorted(numbers[::100])
        assert {(failure.topic, failure.error.code) for failure in error.rejected} == {(small, "too_large")}


def test_a_set_reports_what_a_pool_has_swallowed(waxwing: Client) -> None:
    with pytest.raises(mq.PublishSetError, match="1 rejected"), waxwing.publish_set() as records:
        with ThreadPoolExecutor() as pool:
            added = pool.submit(records.add, "not a name", "")
        assert isinstance(added.exception(), mq.RejectedError)


class BrokenHeaders:
    def __iter__(self) -> Any:
        raise KeyError("tenant")


@pytest.mark.parametrize(
    ("record", "error", "message"),
    [
        ({"body": {"not": "bytes"}}, TypeError, "must be bytes"),
        ({"body": "\ud800"}, ValueError, "surrogates"),
        ({"body": "", "ttl": -1}, ValueError, "ttl is -1"),
        ({"body": "", "event_time": "2027-01-01"}, TypeError, "event_time must be a datetime, not str"),
        ({"body": "", "headers": BrokenHeaders()}, KeyError, "tenant"),
    ],
)
def test_a_set_reports_a_record_with_a_wrong_argument(
    waxwing: Client, name: str, record: dict[str, Any], error: type[Exception], message: str
) -> None:
    records = waxwing.publish_set()
    with pytest.raises(error, match=message):
        records.add(name, **record)
    with pytest.raises(mq.PublishSetError, match="0 stored, 1 rejected"):
        records.wait()

    async def main() -> None:
        async with AsyncClient() as client, client.publish_set() as records:
            await asyncio.gather(records.add(name, "fits"), records.add(name, **record), return_exceptions=True)

    with pytest.raises(mq.PublishSetError, match="1 stored, 1 rejected"):
        asyncio.run(main())


def test_a_set_tells_unknown_from_rejected(proxy: Proxy, small: str) -> None:
    client = Client(servers=proxy.address, discovery=False)
    records = client.publish_set()
    records.add(small, "fits")
    records.add(small, TOO_LARGE)
    with pytest.raises(mq.PublishSetError):
        records.wait()

    proxy.mute = True
    records.add(small, "without an answer")
    with pytest.raises(mq.UnknownOutcomeError):
        client.close(0.2)

    with pytest.raises(mq.PublishSetError, match="1 stored, 1 rejected, 1 unknown; record 2"):
        records.wait()


def test_a_set_keeps_nothing_of_stored_records(name: str) -> None:
    with Client(buffer_bytes=50_000) as client, client.publish_set() as records:
        before = in_memory(mq.Receipt)
        for _ in range(10_000):
            records.add(name, "")
        assert in_memory(mq.Receipt) - before < 2000


def test_close_raises_the_failure_of_a_set_that_nobody_waits_for(small: str) -> None:
    client = Client()
    client.publish_set().add(small, TOO_LARGE)
    with pytest.raises(mq.RejectedError, match="too_large"):
        client.close()
    client.close()


@pytest.mark.parametrize("unread", [0, 1])
def test_a_receipt_reports_only_its_own_record(name: str, small: str, unread: int) -> None:
    client = Client()
    receipts = [client.send(name, "", partition=7) for _ in range(100)]  # Whole batches fail.
    receipts.append(client.send(small, TOO_LARGE))
    for receipt in receipts[unread:] * 2:
        with pytest.raises(mq.RejectedError):
            receipt.result()

    with pytest.raises(mq.NotFoundError) if unread else nullcontext():
        client.close()


def test_unread_failures_are_all_counted_and_take_no_memory(small: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, "waxwing_mq")
    client = Client()
    before = in_memory(mq.RejectedError)
    receipts = [client.send(small, TOO_LARGE) for _ in range(1100)]
    until(receipts[-1].done)

    for receipt in receipts[:1000]:
        with pytest.raises(mq.RejectedError):
            receipt.result()
    receipts.clear()

    assert in_memory(mq.RejectedError) - before < 10
    with pytest.raises(mq.RejectedError, match="has not read: 100"):
        client.close()

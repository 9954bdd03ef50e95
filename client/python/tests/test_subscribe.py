import asyncio
import gc
import sys
from contextlib import suppress
from datetime import timedelta
from typing import Any

import pytest
from support import PATIENCE, Proxy, cli, fill, numbers, until

import waxwing_mq as mq
from waxwing_mq import AsyncClient, Client
from waxwing_mq.records import Start
from waxwing_mq.testing import Broker


def test_a_subscription_starts_anywhere(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 5)
    messages = list(waxwing.subscribe(name, start="earliest", stop_at_end=True))
    starts: list[tuple[Start, int]] = [
        ("latest", 5),
        (2, 2),
        (mq.Last(1), 4),
        (messages[0].time, 0),
        (messages[4].time + timedelta(milliseconds=1), 5),
        (timedelta(hours=1), 0),
    ]
    for start, first in starts:
        assert [m.text() for m in waxwing.subscribe(name, start=start, stop_at_end=True)] == numbers(5)[first:], start
    assert [m.offset for m in waxwing.subscribe(name, cursors=[messages[2].cursor], stop_at_end=True)] == [3, 4]
    with pytest.raises(mq.RejectedError, match="out_of_range"):
        waxwing.subscribe(name, start=99)


def test_a_wildcard_gets_topics_that_appear_while_it_is_away(waxwing: Client, proxy: Proxy, name: str) -> None:
    waxwing.publish(f"{name}.old", "before")
    with Client(servers=proxy.address, discovery=False) as client, client.subscribe(f"{name}.*") as subscription:
        waxwing.publish(f"{name}.a", "a")
        assert subscription.next(PATIENCE).topic == f"{name}.a"
        proxy.down = True
        proxy.cut()
        for topic in "a", "b", "c.deeper", "old":
            waxwing.publish(f"{name}.{topic}", f"{topic} again")
        proxy.down = False
        assert {subscription.next(PATIENCE).text() for _ in range(3)} == {"a again", "b again", "old again"}


def test_a_slow_reader_holds_little_and_misses_nothing(waxwing: Client, proxy: Proxy, name: str) -> None:
    with waxwing.publish_set() as records:
        for i in range(3000):
            records.add(name, f"{i:10000}")
    with Client(servers=proxy.address, discovery=False) as client:
        subscription = client.subscribe(name, start="earliest", buffer_bytes=100_000)
        for i in range(3000):
            assert int(subscription.next(PATIENCE).text()) == i
            if i % 700 == 0:
                client.describe_topic(name)
                assert subscription._feed._held[0] < 3_000_000
                proxy.cut()
    assert proxy.accepted >= 4


def test_partitions_without_a_cursor_skip_nothing(waxwing: Client, name: str) -> None:
    waxwing.create_topic(name, partitions=3)
    for i in range(6):
        waxwing.publish(name, str(i), partition=i % 3)
    cursor = waxwing.subscribe(name, start="earliest", partition=0).next(PATIENCE).cursor

    def read(cursors: list[mq.Cursor], **options: Any) -> list[str]:
        return sorted(m.text() for m in waxwing.subscribe(name, cursors=cursors, stop_at_end=True, **options))

    assert read([cursor]) == numbers(6)[1:]
    assert read([]) == numbers(6)
    assert read([cursor], start="latest") == ["3"]
    assert read([cursor], partition=1) == ["1", "4"]


def test_missing_records_are_reported(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    fill(waxwing, name, 3)
    cursor = waxwing.subscribe(name, start="earliest").next(PATIENCE).cursor
    cli(waxwing_broker, "topic", "purge", name, "--yes")
    waxwing.publish(name, "after the gap")
    with waxwing.subscribe(name, cursors=[cursor]) as subscription:
        with pytest.raises(mq.MissedRecordsError, match="1 to 2"):
            subscription.next()
        assert subscription.next().offset == 3
    notices: list[mq.Notice] = []
    with waxwing.subscribe(name, cursors=[cursor], on_notice=notices.append) as subscription:
        assert subscription.next(PATIENCE).offset == 3
        assert [(notice.kind, "1 to 2" in notice.text) for notice in notices] == [("gap", True)]
        cli(waxwing_broker, "topic", "rm", name, "--yes")
        cli(waxwing_broker, "pub", name, "new")
        assert subscription.next(PATIENCE).text() == "new"
        assert [notice.kind for notice in notices] == ["gap", "recreated"]


def test_reads_that_time_out_leak_nothing(waxwing: Client, name: str) -> None:
    blocking = waxwing.subscribe(name)

    async def main() -> None:
        async with AsyncClient() as client, client.subscribe(name) as subscription:

            async def time_out(count: int) -> None:
                for _ in range(count):
                    with suppress(TimeoutError):
                        await subscription.next(0.0001)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(0):
                            await subscription.next()
                    with suppress(TimeoutError):
                        blocking.next(0)

            blocks = []
            for count in 10, 340:
                await asyncio.gather(*(time_out(count) for _ in range(100)))
                gc.collect()
                blocks.append(sys.getallocatedblocks())
            assert blocks[1] - blocks[0] < 5000
            await client.publish(name, "still there")
            assert (await anext(subscription)).text() == "still there"

    asyncio.run(main())


def test_a_forgotten_subscription_ends(waxwing: Client, name: str) -> None:
    for _ in range(300):  # More than a connection may have.
        waxwing.subscribe(name)
    until(lambda: not waxwing._core().engine.streams)

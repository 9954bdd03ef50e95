import asyncio
import json
import random
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPSConnection
from pathlib import Path

import pytest
from support import PATIENCE, Proxy, background, bodies, cli, numbers, until

import waxwing_mq as mq
from waxwing_mq import AsyncClient, Client, Record
from waxwing_mq._wire import key_hash
from waxwing_mq.testing import Broker


def test_values_come_back_as_they_were(waxwing: Client, name: str) -> None:
    values = [None, b"", bytes(range(256)), b"x" * 3_000_000, random.randbytes(3_000_000)]
    happened = datetime(1969, 7, 20, tzinfo=UTC)
    for value in values:
        short = value and value[:300]
        waxwing.send(name, value, key=short, headers=[("a", short), ("a", "ü"), ("", None)], event_time=happened)
    waxwing.publish(name, "plain", headers={})
    *messages, plain = waxwing.subscribe(name, start="earliest", stop_at_end=True)
    for message, value in zip(messages, values, strict=True):
        short = value and value[:300]
        assert (message.body, message.key, message.event_time) == (value, short, happened)
        assert message.headers == [("a", short), ("a", "ü".encode()), ("", None)]
    assert (plain.key, plain.headers, plain.event_time, plain.offset) == (None, [], None, len(values))
    assert plain.publisher == waxwing.connect().identity


def test_an_event_time_that_datetime_cannot_hold_stops_no_reader(
    waxwing: Client, waxwing_broker: Broker, name: str
) -> None:
    for milliseconds in (2**62, -(2**62)):
        cli(waxwing_broker, "pub", name, "body", f"--event-time={milliseconds}")

    times = [message.event_time for message in waxwing.subscribe(name, start="earliest", stop_at_end=True)]
    assert times == [datetime.max.replace(tzinfo=UTC), datetime.min.replace(tzinfo=UTC)]


def test_keys_go_to_the_partitions_of_the_go_client(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    for case in json.loads((Path(__file__).parents[3] / "protocol/topic/testdata/partition.json").read_text()):
        for count, partition in case["partition_of"].items():
            assert key_hash(bytes.fromhex(case["key_hex"])) % int(count) == partition
    waxwing.create_topic(name, partitions=12)
    cli(waxwing_broker, "pub", name, "go", "-k", "order-17")
    theirs = waxwing.subscribe(name, start="earliest").next(PATIENCE)
    assert waxwing.publish(name, "python", key="order-17").partition == theirs.partition


def test_pipelined_records_keep_their_order_and_learn_their_offsets(name: str) -> None:
    with Client(buffer_bytes=50_000) as client:
        client.create_topic(name, partitions=5)
        receipts = [client.send(name, str(i), key=str(i % 17)) for i in range(10_000)]
        acks = [receipt.result() for receipt in receipts]
        stored = {(m.partition, m.offset): m.text() for m in client.subscribe(name, start="earliest", stop_at_end=True)}
        assert [stored[ack.partition, ack.offset] for ack in acks] == numbers(10_000)
        assert all(acks[i].offset < acks[i + 17].offset for i in range(10_000 - 17))


def test_a_bad_record_does_not_fail_its_neighbours(waxwing: Client, name: str) -> None:
    waxwing.create_topic(name, max_message_bytes=1000)
    receipts = [waxwing.send(name, "x" * 2000 if i == 70 else str(i)) for i in range(100)]
    assert [receipt.result().offset for receipt in receipts[:70] + receipts[71:]] == list(range(99))
    with pytest.raises(mq.RejectedError, match="too_large"):
        receipts[70].result()


def test_wrong_arguments_fail_only_their_call(waxwing: Client, name: str) -> None:
    with pytest.raises(mq.RejectedError, match="too_large"):
        waxwing.publish(name, bytes(20 << 20))
    with pytest.raises(mq.RejectedError, match="invalid"):
        waxwing.publish("no spaces", "")
    with pytest.raises(mq.NotFoundError):
        waxwing.publish(name, "", partition=1)
    with pytest.raises(ValueError, match="waxwing-"):
        waxwing.publish(name, "", headers={"Waxwing-x": ""})
    with pytest.raises(TypeError, match=r"json\.dumps"):
        waxwing.publish(name, {"a": 1})  # type: ignore[arg-type]
    assert waxwing.publish(name, "").offset == 0


def test_a_lost_answer_stores_nothing_twice(waxwing: Client, proxy: Proxy, name: str) -> None:
    with Client(servers=proxy.address, discovery=False) as client:
        client.publish(name, "first")
        proxy.mute = True
        calls = [
            background(lambda: client.publish(name, "plain")),
            background(lambda: client.publish(name, "keyed", idempotency_key=name)),
            background(lambda: client.publish_atomic([Record(name, "atomic")])[0]),
        ]
        scheduled = background(lambda: client.schedule(name, "scheduled", when=0))
        until(lambda: len(bodies(waxwing, name)) == 5)
        proxy.cut()
        stored = bodies(waxwing, name)
        assert [stored[call.result(PATIENCE).offset] for call in calls] == ["plain", "keyed", "atomic"]
        assert not scheduled.result(PATIENCE).duplicate and not calls[1].result().duplicate
    assert bodies(waxwing, name) == stored


def test_a_publish_does_not_time_out_with_an_earlier_one_to_the_same_topic(proxy: Proxy, name: str) -> None:
    timeout = 3

    async def seconds_until_failure(client: AsyncClient, delay: float) -> float:
        await asyncio.sleep(delay)
        began = time.monotonic()
        with pytest.raises(mq.UnavailableError):
            await client.publish(name, "never stored")
        return time.monotonic() - began

    async def main() -> None:
        async with AsyncClient(servers=proxy.address, discovery=False, timeout=timeout) as client:
            proxy.down = True
            proxy.cut()
            waits = await asyncio.gather(seconds_until_failure(client, 0), seconds_until_failure(client, timeout / 2))
            assert min(waits) > timeout * 0.95  # A slow machine only makes them longer.

    asyncio.run(main())


def test_a_timeout_is_unknown_only_if_the_record_was_sent(waxwing: Client, proxy: Proxy, name: str) -> None:
    with Client(servers=proxy.address, discovery=False, timeout=3) as client:
        client.publish(name, "first")
        proxy.mute = True
        sent = client.send(name, "sent")
        until(lambda: len(bodies(waxwing, name)) == 2)
        unsent = client.send(name, "unsent")
        proxy.down = True
        proxy.cut()
        with pytest.raises(mq.UnknownOutcomeError) as unknown:
            sent.result()
        with pytest.raises(mq.UnavailableError) as rejected:
            unsent.result()
        assert rejected.value.retryable and not unknown.value.retryable
        proxy.down = False
        until(lambda: client._core().engine.connection)
        client.publish(name, "last")
    assert bodies(waxwing, name) == ["first", "sent", "last"]


def test_a_record_has_its_own_time_even_if_the_clients_thread_is_late(waxwing: Client, name: str) -> None:
    waxwing.publish(name, "resolves the topic")
    engine = waxwing._core().engine
    resumed = threading.Event()
    engine.soon(resumed.wait, PATIENCE)

    with pytest.MonkeyPatch.context() as patch:
        early = waxwing.send(name, "early", partition=0)
        patch.setattr("waxwing_mq._producer.monotonic", lambda: time.monotonic() + engine.config.timeout / 2)
        late = waxwing.send(name, "late", partition=0)
    resumed.set()

    assert late._batch is not early._batch, "the records of a batch share its deadline"
    assert late.result().offset == early.result().offset + 1


def test_publishing_waits_while_the_buffer_is_full(proxy: Proxy, name: str) -> None:
    client = Client(servers=proxy.address, discovery=False, buffer_bytes=100_000)
    client.publish(name, "")
    proxy.mute = True
    receipts: list[mq.Receipt] = []
    sending = background(lambda: receipts.extend(client.send(name, bytes(10_000)) for _ in range(1000)))
    until(lambda: len(receipts) >= 10)
    with pytest.raises((mq.ClosedError, mq.UnknownOutcomeError)):
        client.close(timeout=0.5)
    assert isinstance(sending.exception(PATIENCE), mq.ClosedError)
    assert len(receipts) == 10


def test_a_copy_of_the_producer_never_reports_a_lost_record_as_stored(name: str) -> None:
    """As after a virtual machine was cloned, which no hook notices."""
    with Client() as first, Client() as second:
        second._core().producer.id = first._core().producer.id
        first.publish(name, "first")
        with pytest.raises(mq.RejectedError, match="same producer ID"):
            second.publish(name, "second")
        second.publish(name, "second")
        first.publish_atomic([Record(name, "third")])
        second._core().singles._idle[:] = first._core().singles._idle
        first.publish_atomic([Record(name, "fourth")])
        with pytest.raises(mq.RejectedError, match="same producer ID"):
            second.publish_atomic([Record(name, "fifth")])
        second.publish_atomic([Record(name, "fifth")])
        assert bodies(first, name) == ["first", "second", "third", "fourth", "fifth"]


def test_an_idempotency_key_holds_across_clients_and_new_partitions(
    waxwing: Client, waxwing_broker: Broker, name: str
) -> None:
    waxwing.create_topic(name, partitions=2)
    first = [waxwing.publish(name, "once", idempotency_key=f"{name}{i}") for i in range(8)]
    cli(waxwing_broker, "topic", "alter", name, "--partitions", "7", "--yes")
    with Client() as other:
        again = [other.publish(name, "once", idempotency_key=f"{name}{i}") for i in range(8)]
        assert again == [ack._replace(duplicate=True) for ack in first]
        with pytest.raises(mq.ConflictError):
            other.publish(name, "another", idempotency_key=f"{name}0")


def test_an_idempotency_key_means_the_same_over_https(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    waxwing.create_topic(name, partitions=7)
    ack = waxwing.publish(name, "once", idempotency_key=name)
    tls = ssl.create_default_context(cafile=waxwing_broker.env["WAXWING_CA"])
    tls.load_cert_chain(waxwing_broker.env["WAXWING_CERT"], waxwing_broker.env["WAXWING_KEY"])
    with closing(HTTPSConnection(waxwing_broker.nodes[0]["https"], context=tls)) as https:
        https.request("POST", f"/v1/topics/{name}/records", b"once", {"Idempotency-Key": name})
        again = json.load(https.getresponse())
        for key in numbers(4):
            scheduled = waxwing.schedule(name, key, when=0, idempotency_key=name + key)
            body, headers = json.dumps({"body": key}), {"Idempotency-Key": name + key}
            https.request("POST", f"/v1/topics/{name}/scheduled?due=0s", body, headers)
            repeat = json.load(https.getresponse())
            assert repeat["id"] == scheduled.id
            with waxwing.subscribe(name, start="earliest") as records:
                assert next(m for m in records if m.text() == key).partition == repeat["partition"]
    assert (again["partition"], again["offset"], again["duplicate"]) == (ack.partition, ack.offset, True)


def test_an_atomic_batch_is_stored_whole_or_not_at_all(waxwing: Client, name: str) -> None:
    a, b = f"{name}.a", f"{name}.b"
    acks = waxwing.publish_atomic([Record(a, "1"), Record(b, "2"), Record(a, "3", expect_offset=1)])
    assert [(ack.topic, ack.offset) for ack in acks] == [(a, 0), (b, 0), (a, 1)]
    with pytest.raises(mq.ConflictError) as conflict:
        waxwing.publish_atomic([Record(b, "4"), Record(a, "5", expect_offset=0)])
    assert waxwing.publish(a, "6", expect_offset=conflict.value.next_offset).offset == 2
    assert bodies(waxwing, b) == ["2"]


def test_delay_and_time_to_live(waxwing: Client, name: str) -> None:
    waxwing.publish(name, "short-lived", ttl=0.001)
    with waxwing.subscribe(name) as subscription:
        scheduled = waxwing.schedule(name, "later", when=timedelta(seconds=0.3), idempotency_key=name)
        again = waxwing.schedule(name, "later", when=0.3, idempotency_key=name)
        assert scheduled.due and subscription.next(PATIENCE).time >= scheduled.due
    assert (again.id, again.duplicate) == (scheduled.id, True)
    assert bodies(waxwing, name) == ["later"]


@pytest.mark.parametrize("before, after", [(1, 5), (5, 2)])
def test_records_follow_a_topic_that_was_created_again(
    waxwing: Client, waxwing_broker: Broker, name: str, before: int, after: int
) -> None:
    def create(partitions: int) -> None:
        cli(waxwing_broker, "topic", "rm", name, "--yes")
        waxwing.create_topic(name, partitions=partitions)

    waxwing.create_topic(name, partitions=before)
    waxwing.publish(name, "old")
    create(after)
    named, missing = waxwing.send(name, "named", key="k", partition=0), waxwing.send(name, "missing", partition=7)
    receipts = [waxwing.send(name, body, key=body[-1]) for body in numbers(3000)]
    with pytest.raises(mq.NotFoundError):
        missing.result()
    assert named.result().partition == 0
    places = [receipt.result()[1:3] for receipt in receipts]
    stored = {(m.partition, m.offset): m.text() for m in waxwing.subscribe(name, start="earliest", stop_at_end=True)}
    assert [stored[place] for place in places] == numbers(3000) and len(stored) == 3001
    for key in range(10):
        assert places[key::10] == sorted(places[key::10])
        assert {place[0] for place in places[key::10]} == {key_hash(b"%d" % key) % after}
    create(1)
    assert waxwing.publish(name, "keyed", idempotency_key=name).offset == 0


def test_a_new_partition_can_be_named_at_once(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    waxwing.publish(name, "")
    cli(waxwing_broker, "topic", "alter", name, "--partitions", "2", "--yes")
    assert waxwing.publish(name, "", partition=1).partition == 1


def test_threads_and_event_loops_share_a_client(name: str) -> None:
    blocking, client = Client(), AsyncClient()

    async def publish(part: list[str]) -> None:
        await asyncio.gather(*(client.publish(name, body) for body in part))

    def work(part: list[str]) -> None:
        for body in part[:20]:
            blocking.publish(name, body)
        asyncio.run(publish(part[20:60]))
        asyncio.run(publish(part[60:]))

    with blocking, ThreadPoolExecutor(8) as pool:
        list(pool.map(work, [numbers(800)[i::8] for i in range(8)]))
        assert sorted(bodies(blocking, name), key=int) == numbers(800)
    asyncio.run(client.close())


def test_cancelling_loses_no_record_and_publishing_continues(waxwing: Client, name: str) -> None:
    dice = random.Random(1)

    async def cancel_soon(task: asyncio.Task[object]) -> bool:
        await asyncio.sleep(dice.choice([0, 0, 0.0005, 0.003]))
        task.cancel()
        await asyncio.wait([task])
        return task.cancelled()

    async def main() -> None:
        async with AsyncClient() as client, client.subscribe(name) as subscription:
            read, acknowledged, cancelled = [], set(), 0
            for i in range(1000):
                reading = asyncio.create_task(subscription.next())
                publishing = asyncio.create_task(client.publish(name, str(i)))
                cancelled += sum(await asyncio.gather(cancel_soon(reading), cancel_soon(publishing)))
                if not reading.cancelled():
                    read.append(reading.result().text())
                if not publishing.cancelled():
                    acknowledged.add(str(i))
            await client.publish(name, "end")
            while read[-1:] != ["end"]:
                read.append((await subscription.next(PATIENCE)).text())
        assert cancelled > 100
        assert read == bodies(waxwing, name) and acknowledged <= set(read) and len(set(read)) == len(read)

    asyncio.run(main())


def test_topics_and_groups_are_created_and_described(waxwing: Client, name: str) -> None:
    waxwing.create_topic(name, partitions=2, max_age=timedelta(days=3650))
    waxwing.publish(name, "", partition=1, headers={"a": "b", "c": None})
    topic = waxwing.describe_topic(name)
    assert (topic.offsets, topic.settings["max_age"]) == ({0: range(0), 1: range(1)}, timedelta(days=3650))
    with pytest.raises(mq.ConflictError):
        waxwing.create_topic(name, partitions=3)
    assert waxwing.create_topic(name, partitions=3, exist_ok=True).partitions == 2
    with pytest.raises(mq.WaxwingError, match="has no archive"):
        waxwing.create_topic(f"{name}.tiered", tiered=True, local_age=timedelta(hours=1))
    waxwing.create_group(name, name, ack_wait=1.5, backoff=[1, 2], filter_headers={"a": "b", "c": None})
    group = waxwing.create_group(name, name, exist_ok=True)
    assert (group.topics, group.pending, group.settings["ack_wait"]) == ([name], 1, timedelta(seconds=1.5))
    assert group.settings["backoff"] == [timedelta(seconds=1), timedelta(seconds=2)]
    assert group.settings["filter_headers"] == {"a": b"b", "c": None}
    with pytest.raises(mq.NotFoundError, match="create it"):
        waxwing.describe_group("missing")


def test_reading_and_closing_take_a_timedelta(waxwing: Client, name: str) -> None:
    client = Client()
    receipts = [client.send(name, body) for body in numbers(1000)]
    client.close(timeout=timedelta(seconds=PATIENCE))
    assert all(receipt.done() for receipt in receipts)
    assert waxwing.subscribe(name, start="earliest").next(timedelta(seconds=PATIENCE)).offset == 0


def test_a_topic_in_use_stays_known_and_gets_its_new_partitions(
    waxwing_broker: Broker, proxy: Proxy, waxwing: Client, name: str
) -> None:
    idle = f"{name}.idle"
    waxwing.create_topic(idle)

    with Client(servers=proxy.address, discovery=False) as client:
        client.publish(name, "first")
        client.publish(idle, "first")

        # Both topics were resolved an hour ago, and only one was used since.
        topics = client._core().producer._topics
        topics[name].resolved -= 3600
        topics[idle].used = 0
        topics[idle].resolved -= 3600
        until(lambda: idle not in topics)
        assert name in topics

        proxy.down = True
        proxy.cut()
        cli(waxwing_broker, "topic", "alter", name, "--partitions", "2", "--yes")
        receipt = client.send(name, "waits in the buffer")

        proxy.down = False
        receipt.result()
        until(lambda: topics[name].count == 2)

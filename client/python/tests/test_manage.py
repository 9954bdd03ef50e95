"""Managing topics, groups, scheduled records and dead records."""

import asyncio
import inspect
from datetime import timedelta

import pytest
from support import PATIENCE, Proxy, background, bodies, deny, fetch_all, fill, numbers, until

from waxwing_mq import AsyncClient, Client, DeniedError, NotFoundError, RejectedError, UnknownOutcomeError
from waxwing_mq.testing import Broker

MORE_THAN_A_PAGE = 1001


def reject_all(client: Client, group: str, count: int) -> None:
    with client.open_consumer(group) as consumer:
        for job in fetch_all(consumer, count):
            job.reject(f"bad {job.text()}")


def test_both_clients_have_the_same_methods_and_arguments() -> None:
    def methods(client: type) -> dict[str, list[tuple[str, object]]]:
        return {
            name: [(argument.name, argument.default) for argument in inspect.signature(method).parameters.values()]
            for name, method in inspect.getmembers(client, inspect.isfunction)
            if not name.startswith("_")
        }

    assert methods(Client) == methods(AsyncClient)


def test_altering_a_topic_changes_only_what_is_named(waxwing: Client, name: str) -> None:
    waxwing.create_topic(name, max_age=60, max_records=5, queue=True)
    waxwing.publish(name, "before")

    topic = waxwing.alter_topic(name, partitions=2, max_records=0, queue=False)
    assert topic.settings == {"partitions": 2, "max_age": timedelta(seconds=60)}
    assert waxwing.publish(name, "after", partition=1).partition == 1

    with pytest.raises(TypeError, match="max_age is None"):
        waxwing.alter_topic(name, max_age=None)  # type: ignore[arg-type]
    with pytest.raises(RejectedError, match="invalid"):
        waxwing.alter_topic(name)


def test_altering_a_group_changes_only_what_is_named(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 0, ack_wait=7, max_deliver=3, backoff=[1], dead_letter=f"{name}.dead")

    group = waxwing.alter_group(name, max_in_flight=2, max_deliver=0, backoff=[], dead_letter="")
    assert group.settings == {"ack_wait": timedelta(seconds=7), "max_in_flight": 2, "order": "none"}
    assert group.topics == [name]
    assert waxwing.alter_group(name, f"{name}.*").topics == [f"{name}.*"]

    with pytest.raises(ValueError, match="topics is empty"):
        waxwing.alter_group(name, [], max_deliver=1)


def test_higher_ranks_are_delivered_first(waxwing: Client, name: str) -> None:
    urgent, bulk = f"{name}.urgent", f"{name}.bulk"
    for topic in bulk, urgent:
        waxwing.create_topic(topic)
        waxwing.publish(topic, b"job")

    assert waxwing.create_group(name, f"{name}.*", ranks=[urgent]).settings["ranks"] == [urgent]
    with waxwing.open_consumer(name) as consumer:
        assert [job.topic for job in consumer.fetch(1, wait=30)] == [urgent]

    assert waxwing.alter_group(name, ranks=bulk).settings["ranks"] == [bulk]
    assert "ranks" not in waxwing.alter_group(name, ranks=[]).settings


def test_pausing_purging_and_deleting(waxwing: Client, name: str) -> None:
    fill(waxwing, name, 3)
    assert waxwing.pause_group(name).paused
    assert [(group.paused, group.pending) for group in waxwing.list_groups() if group.name == name] == [(True, 3)]
    assert not waxwing.resume_group(name).paused
    assert waxwing.purge_topic(name).offsets[0].start == 3

    waxwing.delete_group(name)
    waxwing.delete_topic(name)
    assert list(waxwing.list_topics(name)) == []
    with pytest.raises(NotFoundError):
        waxwing.delete_group(name)


def test_a_purge_is_not_repeated_after_a_lost_answer(waxwing: Client, name: str, proxy: Proxy) -> None:
    fill(waxwing, name, 1)
    with Client(servers=proxy.address, discovery=False) as client:
        client.connect()
        proxy.mute = True
        purging = background(lambda: client.purge_topic(name))
        until(lambda: waxwing.describe_topic(name).records == 0)

        waxwing.publish(name, "newer")
        proxy.cut()
        assert isinstance(purging.exception(PATIENCE), UnknownOutcomeError)
    assert bodies(waxwing, name) == ["newer"]


def test_lists_have_all_pages(waxwing_isolated: Client) -> None:
    names = sorted(numbers(MORE_THAN_A_PAGE))

    async def create(client: AsyncClient, some: list[str]) -> None:
        for name in some:
            await client.create_topic(name)
            await client.create_group(name, name)
            await client.schedule(name, "", when=3600, idempotency_key=name)

    async def main() -> None:
        async with AsyncClient() as client:
            await asyncio.gather(*(create(client, names[first::16]) for first in range(16)))
            assert [topic.name async for topic in client.list_topics()] == names

    asyncio.run(main())
    assert [group.name for group in waxwing_isolated.list_groups()] == names
    assert sorted(record.topic for record in waxwing_isolated.list_scheduled()) == names


def test_a_scheduled_record_can_be_cancelled_once(waxwing: Client, name: str) -> None:
    kept = waxwing.schedule(name, "kept", when=3600)
    cancelled = waxwing.schedule(name, "cancelled", when=3600)
    waxwing.cancel_scheduled(cancelled.id)

    (record,) = (record for record in waxwing.list_scheduled() if record.topic == name)
    assert (record.id, record.due, record.publisher) == (kept.id, kept.due, waxwing.connect().identity)
    with pytest.raises(NotFoundError):
        waxwing.cancel_scheduled(cancelled.id)


@pytest.mark.parametrize("parked", [True, False])
def test_dead_records_are_listed_replayed_and_purged(waxwing: Client, name: str, parked: bool) -> None:
    dead_letter = "" if parked else f"{name}.dead"
    fill(waxwing, name, MORE_THAN_A_PAGE + 1, dead_letter=dead_letter)
    reject_all(waxwing, name, MORE_THAN_A_PAGE + 1)

    dead = sorted(waxwing.list_dead(name), key=lambda record: record.offset)
    assert [record.text() for record in dead] == numbers(MORE_THAN_A_PAGE + 1)
    assert (dead[0].topic, dead[0].reason, dead[0].attempts, dead[0].dead_letter) == (name, "bad 0", 1, dead_letter)
    assert next(waxwing.list_dead(name, bodies=False)).body is None

    assert waxwing.replay_dead(name, []) == 0
    assert waxwing.replay_dead(name, dead[:1]) == 1
    with waxwing.open_consumer(name) as consumer:
        assert [(job.text(), job.attempt) for job in fetch_all(consumer, 1)] == [("0", 1)]

    async def purge() -> int:
        async with AsyncClient() as client:
            return await client.purge_dead(name, client.list_dead(name))

    assert asyncio.run(purge()) == MORE_THAN_A_PAGE
    assert list(waxwing.list_dead(name)) == []


def test_hidden_dead_records_are_reported(waxwing_isolated: Client, waxwing_isolated_broker: Broker) -> None:
    client = waxwing_isolated
    client.publish("open", "1")
    client.publish("secret", "2")
    client.create_group("both", ["open", "secret"])
    reject_all(client, "both", 2)
    deny(waxwing_isolated_broker, "consume", "secret")

    records = client.list_dead("both")
    assert next(records).topic == "open"
    with pytest.raises(DeniedError, match="may be more"):
        next(records)

    assert not client.describe_group("both").incomplete
    deny(waxwing_isolated_broker, "describe, publish, subscribe, consume, manage, import", "secret")
    assert client.describe_group("both").incomplete

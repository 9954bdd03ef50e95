"""With `exist_ok`, an existing topic or group must be what the program has declared."""

from typing import Any

import pytest
from kombu.connection import Connection
from kombu.entity import Queue

import waxwing_mq.kombu  # noqa: F401 - It registers the transport.
from waxwing_mq import Client, ConfigError, ConflictError


@pytest.mark.parametrize("setting", ["queue", "compact"])
@pytest.mark.parametrize("exists", [False, True])
def test_a_topic_must_be_of_the_declared_kind(waxwing: Client, name: str, setting: str, exists: bool) -> None:
    same: dict[str, Any] = {setting: exists}
    other: dict[str, Any] = {setting: not exists}
    waxwing.create_topic(name, **same)

    with pytest.raises(ConflictError, match=setting) as raised:
        waxwing.create_topic(name, exist_ok=True, **other)
    assert raised.value.code == "exists"
    assert waxwing.create_topic(name, exist_ok=True, partitions=3, **same).partitions == 1
    assert waxwing.create_topic(name, exist_ok=True).name == name


@pytest.mark.parametrize(
    ("topic", "settings", "text"),
    [
        ("b.>", {}, r"does not consume .*b\.>"),
        ("c.*", {}, r"does not consume .*c\.\*"),
        ("b.*", {"order": "none"}, "order"),
        ("b.*", {"filter_headers": {"kind": "other"}}, "filter_headers"),
        ("b.*", {"filter_headers": {}}, "filter_headers"),
    ],
)
def test_a_group_must_match_its_declaration(
    waxwing: Client, name: str, topic: str, settings: dict[str, Any], text: str
) -> None:
    waxwing.create_group(name, [f"{name}.a.>", f"{name}.b.*"], order="key", filter_headers={"kind": "paid", "x": None})

    with pytest.raises(ConflictError, match=text):
        waxwing.create_group(name, f"{name}.{topic}", exist_ok=True, **settings)

    filters = {"x": None, "kind": "paid"}
    group = waxwing.create_group(name, f"{name}.a.*.c", exist_ok=True, order="key", filter_headers=filters, ack_wait=1)
    assert group.settings["ack_wait"].total_seconds() == 30


@pytest.mark.parametrize("fault", ["topic", "priority", "group"])
def test_celery_refuses_a_queue_that_would_lose_tasks(waxwing: Client, name: str, fault: str) -> None:
    topic = f"{name}.queue.q"
    with Connection(f"waxwing:///{name}") as connection:
        declare = Queue("q", max_priority=1)(connection.channel()).declare
        declare()
        priority = next(info.name for info in waxwing.list_topics(f"{name}.>") if info.name.endswith("1"))

        if fault == "group":
            waxwing.alter_group(topic, priority, ranks=[priority])
        else:
            waxwing.alter_topic(topic if fault == "topic" else priority, queue=False)

        with pytest.raises(ConfigError, match="does not consume" if fault == "group" else "queue=False"):
            declare()

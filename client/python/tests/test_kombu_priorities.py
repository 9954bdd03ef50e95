"""Priorities in the transport below Celery: their order, their topics, and queues whose maximum changes."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kombu.connection import Connection
from kombu.entity import Exchange, Queue
from support import PATIENCE, cli, issue, settled, until
from test_kombu import Inbox

from waxwing_mq import Client, ConfigError, DeniedError
from waxwing_mq.errors import _CODES, Failure
from waxwing_mq.testing import Broker


@pytest.fixture
def connection(name: str) -> Iterator[Connection]:
    with Connection(f"waxwing:///{name}", connect_timeout=PATIENCE) as connection:
        yield connection


@pytest.fixture
def other(connection: Connection) -> Iterator[Connection]:
    """Stands for another process. With other settings, it shares neither the client nor what that has learned."""
    with connection.clone(transport_options={"timeout": PATIENCE}) as other:
        yield other


def send(connection: Connection, queue: Queue, *priorities: Any, **options: Any) -> None:
    """Sends a message for each priority. Its body is that priority."""
    for priority in priorities:
        connection.Producer().publish([priority], routing_key=queue.name, declare=[queue], priority=priority, **options)


def drain(inbox: Inbox, count: int) -> list[Any]:
    """Acknowledges some messages, and returns the priorities with which they were sent."""
    priorities = []
    for _ in range(count):
        message = inbox.next()
        priorities += message.payload
        message.ack()
    return priorities


def priority_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    """The client of an earlier test can still log something else, because it reports failures with a delay."""
    return [text for text in caplog.messages if "priorit" in text]


def stored(waxwing: Client, name: str) -> dict[str, int]:
    """Returns the numbers of records in the topics of the queues, except for the empty ones."""
    topics = waxwing.list_topics(f"{name}.queue.>")
    return {topic.name.removeprefix(f"{name}.queue."): topic.records for topic in topics if topic.records}


def test_higher_priorities_come_first_and_equal_ones_in_order(connection: Connection) -> None:
    queue = Queue("q", max_priority=3)
    send(connection, queue, None, 1, 0, 200, 2, 3, 4)
    assert drain(Inbox(connection, queue), 7) == [200, 3, 4, 2, 1, None, 0]


def test_get_takes_the_highest_priority(connection: Connection) -> None:
    queue = Queue("q", max_priority=2)
    send(connection, queue, 0, 1)
    bound = queue(connection)
    assert bound.get(no_ack=True).payload == [1]

    send(connection, queue, 2)
    assert [bound.get(no_ack=True).payload for _ in range(2)] == [[2], [0]]


def test_an_urgent_message_waits_only_for_the_prefetched_ones(connection: Connection) -> None:
    queue = Queue("q", max_priority=1)
    send(connection, queue, *[0] * 20)
    inbox = Inbox(connection, queue, prefetch=2)
    prefetched = [inbox.next(), inbox.next()]

    send(connection, queue, 1)
    prefetched[0].ack()
    assert inbox.next().payload == [1]


def test_an_urgent_message_overtakes_the_buffer_of_a_fast_consumer(connection: Connection) -> None:
    """The broker sends such a consumer more than its prefetch limit."""
    queue = Queue("q", max_priority=1)
    send(connection, queue, *[0] * 300)
    inbox = Inbox(connection, queue, prefetch=1)
    (member,) = inbox.channel._prefetch.members
    drain(inbox, 50)

    send(connection, queue, 1)
    has_arrived = False
    message = inbox.next()
    while message.payload == [0]:
        assert not has_arrived
        has_arrived = any(job.topic.endswith("--priority.1") for job in member.queue.copy())
        message.ack()
        message = inbox.next()


def test_a_requeued_message_keeps_its_priority(connection: Connection) -> None:
    queue = Queue("q", max_priority=2)
    send(connection, queue, 0, 9)
    bound = queue(connection)
    bound.get().requeue()

    message = bound.get()
    assert (message.properties["priority"], message.delivery_info["redelivered"]) == (9, True)


def test_a_delayed_task_keeps_its_priority(connection: Connection, waxwing: Client, name: str) -> None:
    eta = datetime.now(UTC) + timedelta(days=1)
    send(connection, Queue("q", max_priority=2), 2, headers={"task": "t", "id": "1", "eta": eta.isoformat()})
    assert f"{name}.queue.q--priority.2" in [record.topic for record in waxwing.list_scheduled()]


def test_there_are_eleven_levels(
    connection: Connection, waxwing: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    send(connection, Queue("q", max_priority=255), 9, 10, 11, 255)
    assert stored(waxwing, name) == {"q--priority.9": 1, "q--priority.10": 3}
    assert len(list(waxwing.list_topics(f"{name}.queue.>"))) == 11
    assert ["above 10 count as 10" in text for text in priority_warnings(caplog)] == [True]


def test_no_queue_has_the_topic_of_a_priority(connection: Connection) -> None:
    queues = [Queue(name, max_priority=1) for name in ("q", "q-", "q.", "q--priority.1", "q--priority", "q.1")]
    for queue in queues:
        send(connection, queue, 0, 1)
    assert [queue(connection).queue_declare(passive=True).message_count for queue in queues] == [2] * len(queues)


def test_a_priority_without_a_maximum_is_ignored_with_one_warning(
    connection: Connection, waxwing: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    send(connection, Queue("plain"), 1, 3, 0, None)
    send(connection, Queue("flat", max_priority=0), 5)
    assert stored(waxwing, name) == {"plain": 4, "flat": 1}
    assert ["task_queue_max_priority" in text for text in priority_warnings(caplog)] == [True]


@pytest.mark.parametrize("value", [-1, 1.5, "1"])
def test_only_whole_numbers_from_zero_are_priorities(connection: Connection, value: Any) -> None:
    with pytest.raises(ConfigError, match="whole number"):
        send(connection, Queue("q", max_priority=1), value)
    with pytest.raises(ConfigError, match="whole number"):
        Queue("other", queue_arguments={"x-max-priority": value})(connection).declare()


def test_a_sender_need_not_declare_the_queues(
    connection: Connection, other: Connection, waxwing: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    for queue, maximum in ("a", 1), ("b", 3):
        Queue(queue, Exchange("x", "fanout"), max_priority=maximum)(connection).declare()

    other.Producer().publish("", exchange="x", priority=2)
    assert stored(waxwing, name) == {"a--priority.1": 1, "b--priority.2": 1}
    assert not priority_warnings(caplog)


def test_a_broadcast_may_have_a_priority(connection: Connection) -> None:
    """Celery gives task_queue_max_priority and task_default_priority to broadcasts, too."""
    inbox = Inbox(connection, Queue("mine", Exchange("x", "fanout"), exclusive=True, max_priority=5))
    connection.Producer().publish("", exchange="x", priority=3)
    assert inbox.next().properties["priority"] == 3


def test_a_changed_maximum_leaves_no_message_behind(connection: Connection, waxwing: Client, name: str) -> None:
    send(connection, Queue("q"), 0)
    waxwing.alter_group(f"{name}.queue.q", max_deliver=7)

    # This consumer knows nothing of priorities, like one of an earlier release.
    inbox = Inbox(connection, Queue("q"), prefetch=1)
    first = inbox.next()

    for maximum in 1, 3, 2:
        with connection.clone() as deployed:
            send(deployed, Queue("q", max_priority=maximum), 9)
    assert stored(waxwing, name) == {"q": 1, "q--priority.1": 1, "q--priority.2": 1, "q--priority.3": 1}

    first.ack()
    assert drain(inbox, 3) == [9, 9, 9]
    assert waxwing.describe_group(f"{name}.queue.q").settings["max_deliver"] == 7


def test_counting_purging_and_deleting_cover_all_priorities(
    connection: Connection, other: Connection, waxwing: Client, name: str
) -> None:
    send(connection, Queue("q", max_priority=3), 0, 1, 3, 3)
    send(connection, Queue("q.1"), 0)

    queue = Queue("q")(other)
    assert queue.queue_declare(passive=True).message_count == 4
    assert queue.purge() == 4
    assert stored(waxwing, name) == {"q.1": 1}
    settled(waxwing, f"{name}.queue.q")

    queue.delete()
    assert [topic.name for topic in waxwing.list_topics(f"{name}.queue.>")] == [f"{name}.queue.q.1"]


@pytest.mark.parametrize("delayed", [False, True])
def test_without_its_topic_a_message_gets_the_next_lower_priority(
    connection: Connection, waxwing: Client, name: str, caplog: pytest.LogCaptureFixture, delayed: bool
) -> None:
    queue = Queue("q", max_priority=3)
    send(connection, queue, 3)
    for priority in 2, 3:
        waxwing.delete_topic(f"{name}.queue.q--priority.{priority}")

    eta = datetime.now(UTC) + timedelta(seconds=1)
    send(connection, queue, 3, 3, headers={"task": "t", "id": "1", "eta": eta.isoformat() if delayed else None})
    until(lambda: stored(waxwing, name) == {"q--priority.1": 2})

    (warning,) = [text for text in caplog.messages if "get priority 1" in text]
    assert f"{name}.queue.q--priority.3" in warning


def test_a_topic_that_the_group_has_lost_gets_no_more_messages_and_is_reported(
    connection: Connection,
    waxwing: Client,
    name: str,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("waxwing_mq.kombu._priorities._LEVELS_SECONDS", 0)
    group = f"{name}.queue.q"
    queue = Queue("q", max_priority=1)
    send(connection, queue, 1)

    waxwing.alter_group(group, group, ranks=[])  # As when somebody applies an old file.
    send(connection, queue, 1)
    assert stored(waxwing, name) == {"q": 1, "q--priority.1": 1}

    caplog.clear()
    inbox = Inbox(connection, Queue("q"))
    assert any(f"{group}--priority.1" in text and "may never run" in text for text in caplog.messages)

    queue(connection).declare()
    assert drain(inbox, 2) == [1, 1]


class TestWithoutManage:
    """An operator has declared the queue `plain` without a maximum, and the queue `low` with the maximum 1."""

    @pytest.fixture(autouse=True)
    def start(self, tmp_path: Path) -> Iterator[None]:
        self.folder = tmp_path
        with Broker() as self.broker, self.broker.client() as self.operator:
            with Connection("waxwing://", transport_options=self.broker.options) as connection:
                Queue("plain")(connection).declare()
                Queue("low", max_priority=1)(connection).declare()
            yield

    def connect(self, *rules: dict[str, list[str]]) -> Connection:
        """Connects as an identity that has only these rules."""
        operator = self.operator.connect().identity
        bindings = [
            {"identity": operator, "allow": [{"verbs": ["describe"], "topics": [">"]}, {"verbs": ["admin"]}]},
            {"identity": operator.rpartition("/")[0] + "/app", "allow": rules},
        ]
        (self.folder / "policy.yaml").write_text(json.dumps({"bindings": bindings}))
        cli(self.broker, "policy", "apply", "-f", self.folder / "policy.yaml", "--yes")

        options = self.broker.options | issue(self.broker, "app", self.folder)
        return Connection("waxwing://", transport_options=options, connect_timeout=PATIENCE)

    @pytest.mark.parametrize("groups", ["celery.queue.>", "others"])
    def test_a_sender_uses_the_priorities_that_exist(self, caplog: pytest.LogCaptureFixture, groups: str) -> None:
        publish = {"verbs": ["publish"], "topics": ["celery.queue.>"]}
        with self.connect(publish, {"verbs": ["describe"], "groups": [groups]}) as sender:
            send(sender, Queue("plain", max_priority=5), 4, 4)
            send(sender, Queue("low", max_priority=5), 1, 4)

        assert stored(self.operator, "celery") == {"plain": 2, "low--priority.1": 2}
        assert sum("get priority" in text for text in caplog.messages) == 2

    @pytest.mark.parametrize(("topics", "warnings"), [("celery.queue.>", 0), ("celery.queue.low", 1)])
    def test_a_worker_reports_priorities_that_its_policy_lacks(
        self, caplog: pytest.LogCaptureFixture, topics: str, warnings: int
    ) -> None:
        with self.connect({"verbs": ["consume"], "topics": [topics], "groups": ["celery.queue.low"]}) as worker:
            Inbox(worker, Queue("low"))

        assert sum("celery.queue.low--priority.*" in text for text in caplog.messages) == warnings

    @pytest.mark.parametrize("action", ["purge", "delete"])
    def test_hidden_priorities_are_not_reported_as_gone(self, action: str) -> None:
        with Connection("waxwing://", transport_options=self.broker.options) as sender:
            send(sender, Queue("low"), 0, 1)

        own = {"verbs": ["manage", "describe"], "topics": ["celery.queue.low"], "groups": ["celery.queue.low"]}
        with self.connect(own, {"verbs": ["subscribe", "publish"], "topics": ["celery.bindings"]}) as owner:
            with pytest.raises(DeniedError, match="--priority"):
                getattr(Queue("low")(owner), action)()

            assert stored(self.operator, "celery") == {"low": 1, "low--priority.1": 1}
            assert Queue("low")(owner).queue_declare(passive=True).message_count

    def test_the_group_is_attached_to_a_new_priority(self) -> None:
        """The operator, who has given the group its priorities, has lost the permission to attach it."""
        with self.connect({"verbs": ["manage", "describe"], "topics": ["celery.>"], "groups": ["celery.>"]}) as app:
            Queue("low", max_priority=2)(app).declare()

        files = f"--cert={self.folder}/app.crt", f"--key={self.folder}/app.key"
        show = partial(cli, self.broker, "topic", "show", "celery.queue.low--priority.2", *files)
        until(lambda: "attached\tcelery.queue.low " in show())


def test_a_cluster_without_ranks_is_named_as_the_cause(
    connection: Connection, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> None:
        errors = (Failure(number, "unknown key ranks").error("alter group") for number in _CODES)
        raise next(error for error in errors if error.code == "unsupported")

    monkeypatch.setattr(Client, "alter_group", refuse)
    with pytest.raises(ConfigError, match="cluster version 3"):
        send(connection, Queue("q", max_priority=1), 1)
    assert not list(waxwing.list_topics(f"{name}.queue.q--priority.*"))

"""The transport below Celery: settings, routing, prefetch and leases."""

import json
import shutil
import sys
import time
import types
from collections.abc import Iterator
from concurrent.futures import wait
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kombu.connection import Connection
from kombu.entity import Exchange, Queue
from kombu.exceptions import OperationalError
from support import PATIENCE, Proxy, background, cli, line, running, settled, until
from test_refusals import watch_refusals

from waxwing_mq import Client, ConfigError, NotFoundError, UnavailableError, UnknownOutcomeError
from waxwing_mq.errors import _CODES, Failure
from waxwing_mq.kombu._namespace import Binding
from waxwing_mq.kombu._patience import patience_for
from waxwing_mq.kombu._settings import _IGNORED
from waxwing_mq.testing import Broker


@pytest.fixture
def connection(name: str) -> Iterator[Connection]:
    with Connection(f"waxwing:///{name}", connect_timeout=PATIENCE) as connection:
        yield connection


def connection_through(proxy: Proxy, name: str, **options: Any) -> Connection:
    return Connection(f"waxwing://{proxy.address}/{name}", transport_options={"discovery": False, **options})


def put(connection: Connection, queue: str, *bodies: Any, **options: Any) -> None:
    for body in bodies:
        connection.Producer().publish(body, routing_key=queue, declare=[Queue(queue)], **options)


class Inbox:
    """Consumes queues on a channel of its own."""

    def __init__(self, connection: Connection, *queues: Queue, prefetch: int = 0) -> None:
        self._connection = connection
        self._messages: list[Any] = []
        self.channel = connection.channel()
        self.consumer = self.channel.Consumer(list(queues), on_message=self._messages.append, prefetch_count=prefetch)
        self.consumer.consume()

    def next(self) -> Any:
        while not self._messages:
            self._connection.drain_events(timeout=PATIENCE)
        return self._messages.pop(0)


@pytest.mark.parametrize(
    ("url", "settings", "text"),
    [
        ("waxwing://guest:secret@host", {}, "passwords"),
        ("waxwing://host", {"ssl": {"keyfile": "a.key"}}, "broker_use_ssl"),
        ("waxwing://host?cert=a.crt", {}, "write waxwing://"),
        ("waxwing://a/one;waxwing://b/two", {}, "one namespace"),
        ("waxwing://host/a*", {}, "one namespace"),
        ("waxwing://host", {"transport_options": {"visible_timeout": 1}}, "unknown option visible_timeout"),
        ("waxwing://host", {"transport_options": {"global_keyprefix": "shop"}}, "global_keyprefix.*namespace"),
        ("waxwing://host", {"transport_options": {"queue_name_prefix": "shop"}}, "queue_name_prefix.*namespace"),
        ("waxwing://host", {"transport_options": {"fanout_prefix": "shop"}}, "fanout_prefix.*namespace"),
        ("waxwing://host", {"transport_options": {"priority_steps": [0, 9]}}, "priority_steps.*Redis"),
        ("waxwing://host", {"transport_options": {"queue_order_strategy": "priority"}}, "queue_order_strategy.*turns"),
        ("waxwing://host", {"transport_options": {"servers": "other"}}, "either"),
        ("waxwing://host", {"transport_options": {"key": b"-----BEGIN PRIVATE KEY"}}, "would show the key"),
    ],
)
def test_wrong_settings_are_refused(url: str, settings: dict[str, Any], text: str) -> None:
    with pytest.raises(ConfigError, match=text):
        Connection(url, **settings).connect()


def test_options_that_cannot_matter_get_one_warning(name: str, caplog: pytest.LogCaptureFixture) -> None:
    options = {
        "visibility_timeout": 3600,
        "socket_keepalive": True,
        "sentinel_kwargs": {"password": "secret"},
        "fanout_prefix": True,
        "queue_order_strategy": "round_robin",
        "max_retries": 3,
    }
    for _ in range(2):
        with Connection(f"waxwing:///{name}", transport_options=options, connect_timeout=PATIENCE) as connection:
            put(connection, "q", 1)

    (warning,) = [text for text in caplog.messages if "broker_transport_options" in text]
    assert {option for option in options if option not in warning} == {"max_retries"}
    assert "secret" not in warning


def test_the_reference_lists_the_ignored_options() -> None:
    page = (Path(__file__).parents[3] / "docs/reference/celery.md").read_text()
    assert {option for option in _IGNORED if f"`{option}`" not in page} == set()


def test_any_of_the_urls_is_enough(waxwing_broker: Broker) -> None:
    with pytest.raises(UnavailableError):
        Connection("waxwing://127.0.0.1:1", connect_timeout=0.1).transport.establish_connection()

    with Connection(f"waxwing://127.0.0.1:1;waxwing://{waxwing_broker.nodes[0]['client']}") as connection:
        for _ in range(3):
            connection.connect()
            connection.maybe_switch_next()


def test_inspect_can_send_settings_with_paths(waxwing_broker: Broker) -> None:
    ca = waxwing_broker.env["WAXWING_CA"]
    with Connection("waxwing://", transport_options={"ca": Path(ca)}) as connection:
        connection.connect()
        assert ca in json.dumps(connection.info())


def test_another_thread_may_change_the_options_during_a_connect(waxwing_broker: Broker) -> None:
    """kombu writes the retry policy of each publish into the options, which the connections of a pool share."""
    options: dict[str, Any] = {}

    class PathThatIsReadDuringAPublish:
        def __fspath__(self) -> str:
            options["max_retries"] = 3
            return str(waxwing_broker.env["WAXWING_CA"])

    options["ca"] = PathThatIsReadDuringAPublish()
    with Connection("waxwing://", transport_options=options) as connection:
        connection.connect()
        assert connection.connected


def test_the_client_closes_with_the_last_connection(connection: Connection) -> None:
    engine = connection.connection.namespace.engine
    with connection.clone() as other:
        inbox = Inbox(other, Queue("q"), Queue("mine", Exchange("x"), exclusive=True))
        assert other.connection.namespace.engine is engine

    put(connection, "q", 1)
    connection.close()
    until(lambda: engine.closed)
    with pytest.raises(ConnectionError, match="closed"):
        inbox.channel.queue_declare("q")


@pytest.mark.parametrize(
    ("queue", "text"),
    [
        (Queue("q", message_ttl=9), "x-message-ttl"),
        (Queue("q", queue_arguments={"x-dead-letter-exchange": "x"}), "x-dead-letter-exchange"),
        (Queue("q", queue_arguments={"x-queue-type": "stream"}), "stream"),
        (Queue("q", consumer_arguments={"x-priority": 1}), "x-priority"),
        (Queue("q", auto_delete=True), "auto_delete"),
        (Queue("q", exclusive=True), "without an exchange"),
        (Queue("one@host.celery.pidbox"), "control_queue_durable"),
        (Queue("q", Exchange("x", "headers")), "headers"),
        (Queue("q", Exchange("x", arguments={"alternate-exchange": "y"})), "alternate-exchange"),
    ],
)
def test_unsupported_queues_are_refused(connection: Connection, queue: Queue, text: str) -> None:
    with pytest.raises(ConfigError, match=text):
        Inbox(connection, queue)


@pytest.mark.parametrize("exclusive", [False, True])
def test_an_exchange_has_one_kind_of_queues(connection: Connection, exclusive: bool) -> None:
    Inbox(connection, Queue("a", Exchange("x"), exclusive=exclusive))
    with pytest.raises(ConfigError, match="both shared and exclusive"):
        Inbox(connection, Queue("b", Exchange("x"), exclusive=not exclusive))


def test_a_message_arrives_as_it_was_sent(connection: Connection) -> None:
    headers = {"when": datetime(2020, 1, 1, tzinfo=UTC), "raw": b"\xff", "waxwing-x": [1, None]}
    put(connection, "q", b"\x00\xff", serializer="raw", headers=dict(headers), correlation_id="7")
    put(connection, "q", {"text": "ü"}, compression="zlib")

    inbox = Inbox(connection, Queue("q"))
    message = inbox.next()
    assert (message.body, message.headers, message.properties["correlation_id"]) == (b"\x00\xff", headers, "7")
    assert message.properties["priority"] == 0
    assert message.delivery_info.keys() == {"consumer_tag", "delivery_tag", "exchange", "redelivered", "routing_key"}
    assert inbox.next().payload == {"text": "ü"}


def test_every_name_has_a_queue_of_its_own(connection: Connection) -> None:
    names = ["a@b", "a--40b", "a-@b", "*", ">", "ü ö", ".a..b."]
    for name in names:
        put(connection, name, name)
    assert [Inbox(connection, Queue(name)).next().payload for name in names] == names

    with pytest.raises(ConfigError, match="shorten"):
        put(connection, "ü" * 40, 1)


@pytest.mark.parametrize(
    ("pattern", "matching"),
    [("#", "a a.b a.b.c ab"), ("a.#", "a a.b a.b.c"), ("*.b", "a.b"), ("a.#.b.#", "a.b a.b.c"), ("x.#", "")],
)
def test_patterns_match_as_in_amqp(pattern: str, matching: str) -> None:
    binding = Binding("x", "topic", "q", pattern)
    assert [key for key in ("a", "a.b", "a.b.c", "ab") if binding.matches(key)] == matching.split()


@pytest.mark.parametrize("exclusive", [False, True])
def test_a_sender_follows_the_bindings_of_others(connection: Connection, exclusive: bool) -> None:
    exchange = Exchange("x", "topic")
    with connection.clone(transport_options={"timeout": PATIENCE}) as other:  # Other settings get another client.
        everything = Inbox(connection, Queue("all", exchange, "#", exclusive=exclusive))
        other.Producer().publish(1, exchange="x", routing_key="eu.paid")

        europe = Inbox(connection, Queue("eu", exchange, "eu.*", exclusive=exclusive))
        other.Producer().publish(2, exchange="x", routing_key="us.paid")
        other.Producer().publish(3, exchange="x", routing_key="eu.paid")

    assert [everything.next().payload for _ in range(3)] == [1, 2, 3]
    assert europe.next().payload == 3


def test_a_binding_is_stored_once_and_can_be_removed(connection: Connection, waxwing: Client, name: str) -> None:
    queue = Queue("q", Exchange("x"), "key")(connection)
    queue.declare()
    queue.declare()
    assert waxwing.describe_topic(f"{name}.bindings").records == 1

    waxwing.delete_topic(f"{name}.bindings")
    queue.declare()
    assert waxwing.describe_topic(f"{name}.bindings").records == 1

    waxwing.publish(f"{name}.bindings", "junk", key=b"\xff")
    queue.queue_unbind()
    with pytest.raises(NotFoundError):
        connection.Producer().publish(1, exchange="x", routing_key="key", mandatory=True)

    queue.delete()
    assert not list(waxwing.list_topics(f"{name}.queue.>"))


def test_a_foreign_record_is_dead(connection: Connection, waxwing: Client, name: str) -> None:
    inbox = Inbox(connection, Queue("q"))
    for header in None, "{", "[]", '{"headers": 1}':
        waxwing.publish(f"{name}.queue.q", "junk", headers={"kombu": header})
    put(connection, "q", "good")

    assert inbox.next().payload == "good"
    until(lambda: waxwing.describe_group(f"{name}.queue.q").dead == 4)


def test_get_sees_what_was_just_sent_or_requeued(connection: Connection) -> None:
    queue = Queue("q")(connection)
    put(connection, "q", 1)
    queue.get().requeue()

    message = queue.get(no_ack=True)
    assert (message.payload, message.delivery_info["redelivered"]) == (1, True)
    assert queue.get() is None


def test_a_message_expires_in_a_private_queue(connection: Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    with connection.SimpleBuffer("q") as buffer:
        buffer.put("old", expiration=600)
        buffer.put("good", expiration=6000)

        later = time.time() + 601
        monkeypatch.setattr(time, "time", lambda: later)
        assert buffer.get(timeout=PATIENCE).payload == "good"


def test_queues_share_the_prefetch_limit_and_take_turns(
    connection: Connection, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("waxwing_mq.kombu._shared._TURN_SECONDS", PATIENCE)
    for queue in "abc":
        put(connection, queue, *queue * 20)
    inbox = Inbox(connection, Queue("a"), Queue("b"), Queue("c"), prefetch=1)

    # The records of the last queue arrive late, so it loses every race.
    slow = list(inbox.channel.readers.values())[-1].queue
    monkeypatch.setattr(slow, "on_frame", partial(slow.engine.loop.call_later, 0.05, slow.on_frame))
    inbox.next().ack()

    order = ""
    for _ in range(18):
        message = inbox.next()
        order += message.payload

        # Once the other queues have given their records back, all three race for the next place.
        until(lambda: sum(waxwing.describe_group(f"{name}.queue.{queue}").in_flight for queue in "abc") == 1)
        with pytest.raises(TimeoutError):
            connection.drain_events(timeout=0)
        message.ack()

    assert all(order.count(queue) >= 3 for queue in "abc"), order


def test_closing_stores_acks_and_returns_the_rest(
    connection: Connection, proxy: Proxy, waxwing: Client, name: str
) -> None:
    put(connection, "q", 1, 2, 3, 4)
    with Connection(f"waxwing://{proxy.address}/{name}", connect_timeout=PATIENCE) as other:
        first = Inbox(other, Queue("q"))
        messages = [first.next() for _ in range(3)]
        proxy.cut()
        messages[1].ack(multiple=True)

    assert waxwing.describe_group(f"{name}.queue.q").pending == 2
    with pytest.raises(ConnectionError):
        messages[2].ack()

    second = Inbox(connection, Queue("q"))
    assert {second.next().payload, second.next().payload} == {3, 4}


def test_a_message_that_returns_after_an_outage_is_not_started_again(proxy: Proxy, waxwing: Client, name: str) -> None:
    group = f"{name}.queue.q"
    with connection_through(proxy, name) as connection:
        put(connection, "q", "long")
        inbox = Inbox(connection, Queue("q"), prefetch=2)
        running = inbox.next()

        proxy.down = True
        proxy.cut()
        until(lambda: waxwing.describe_group(group).in_flight == 0)
        proxy.down = False
        until(lambda: waxwing.describe_group(group).in_flight == 1)

        put(connection, "q", "next")
        following = inbox.next()
        assert following.payload == "next"

        running.ack()
        following.ack()
        settled(waxwing, group)


def test_an_ack_that_crosses_the_next_delivery_counts_for_it(
    proxy: Proxy, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = f"{name}.queue.q"
    with connection_through(proxy, name) as connection:
        put(connection, "q", "first")
        inbox = Inbox(connection, Queue("q"), prefetch=2)
        first = inbox.next()

        proxy.down = True
        proxy.cut()
        first.ack()
        until(lambda: waxwing.describe_group(group).in_flight == 0)

        with monkeypatch.context() as patch:
            patch.setattr("waxwing_mq.kombu._shared.SharedQueue._send", lambda _: None)  # The ack is slow.
            proxy.down = False
            until(lambda: waxwing.describe_group(group).in_flight == 1)

        put(connection, "q", "next")
        following = inbox.next()
        assert following.payload == "next"
        following.ack()
        settled(waxwing, group)


def test_giving_a_message_back_in_an_outage_uses_up_no_attempt(proxy: Proxy, waxwing: Client, name: str) -> None:
    with connection_through(proxy, name) as connection:
        put(connection, "q", 1, 2)
        waxwing.alter_group(f"{name}.queue.q", max_deliver=1)
        inbox = Inbox(connection, Queue("q"))
        first = inbox.next()
        second = inbox.next()
        assert not inbox.channel.release_if_lost(first.delivery_tag)

        proxy.down = True
        proxy.cut()
        until(lambda: inbox.channel.release_if_lost(first.delivery_tag))
        second.ack()
        proxy.down = False
        assert inbox.next().payload == 1


@pytest.mark.parametrize("way", ["close", "get", "reconnect"])
def test_a_message_that_was_given_back_is_redelivered(proxy: Proxy, waxwing: Client, name: str, way: str) -> None:
    with connection_through(proxy, name) as connection:
        put(connection, "q", 1)
        waxwing.alter_group(f"{name}.queue.q", max_deliver=1)
        first = Queue("q")(connection.channel()).get() if way == "get" else Inbox(connection, Queue("q")).next()
        assert not first.delivery_info["redelivered"]

        if way == "reconnect":
            proxy.cut()
            until(lambda: first.channel.release_if_lost(first.delivery_tag))
        first.channel.close()

        second = Inbox(connection, Queue("q")).next()
        assert (second.payload, second.delivery_info["redelivered"]) == (1, True)


def test_a_worker_has_a_rule_for_each_error_code() -> None:
    rules = {
        "unlimited": "full overloaded not_leader no_quorum not_caught_up shutdown expired timeout stale no_responders",
        "bounded": "limit internal corrupt",
        "none": """
            malformed unsupported invalid too_large identity revoked denied not_found exists recreated sequence fenced
            conflict policy_invalid lockout unknown_outcome trimmed out_of_range not_member wrong_cluster wrong_node
            moved apart outdated old_program removed
        """,
    }
    errors = [Failure(number, "").error("send") for number in _CODES]

    wanted = {code: rule for rule, codes in rules.items() for code in codes.split()}
    assert {error.code: patience_for(error) for error in errors} == wanted
    assert patience_for(Failure(999, "of a later release", retry=True).error("send")) == "unlimited"


@pytest.mark.parametrize("delayed", [False, True])
@pytest.mark.parametrize("is_worker", [False, True])
def test_a_task_with_an_unknown_outcome_is_stored_once(
    proxy: Proxy, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch, is_worker: bool, delayed: bool
) -> None:
    monkeypatch.setattr("waxwing_mq.kombu._patience._is_worker", is_worker)
    topic = f"{name}.queue.q"
    eta = datetime.now(UTC) + timedelta(days=1)
    headers = {"task": "t", "id": "1", "eta": eta.isoformat() if delayed else None}

    def stored() -> int:
        scheduled = [record for record in waxwing.list_scheduled() if record.topic == topic]
        return waxwing.describe_topic(topic).records + len(scheduled)

    with connection_through(proxy, name, timeout=2) as connection:
        put(connection, "q", "before")

        proxy.mute = True
        sending = background(lambda: put(connection, "q", [], headers=headers, retry=True))
        until(lambda: stored() == 2)
        wait([sending], 5)  # The answers are lost for two timeouts.
        proxy.cut()

        error = sending.exception(PATIENCE)
        assert stored() == 2
        if is_worker:
            assert not error
        else:
            assert isinstance(error, OperationalError) and isinstance(error.__cause__, UnknownOutcomeError)


def test_an_event_does_not_wait_for_an_outage(proxy: Proxy, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with connection_through(proxy, name, timeout=2 * PATIENCE) as connection:

        def send_event() -> None:
            connection.Producer().publish({}, exchange="celeryev", headers={"hostname": "one"}, delivery_mode=1)

        send_event()
        put(connection, "q", 1)

        # The client forgets its idle topics.
        monkeypatch.setattr("waxwing_mq._producer._TOPIC_SECONDS", 0)
        until(lambda: f"{name}.queue.q" not in connection.connection.namespace.client._core().producer._topics)

        proxy.down = True
        proxy.cut()
        background(send_event).result(PATIENCE)
        proxy.down = False


def test_publishing_does_not_bring_a_deleted_queue_back(connection: Connection, waxwing: Client, name: str) -> None:
    put(connection, "q", 1)
    waxwing.delete_group(f"{name}.queue.q")
    waxwing.delete_topic(f"{name}.queue.q")

    with pytest.raises(NotFoundError):
        put(connection, "q", 2, mandatory=True)
    assert not list(waxwing.list_topics(f"{name}.queue.>"))


@pytest.mark.parametrize("during_the_send", [False, True])
def test_a_sender_declares_again_after_a_reconnect(
    proxy: Proxy, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch, during_the_send: bool
) -> None:
    topic = f"{name}.queue.q"
    with connection_through(proxy, name) as connection:
        put(connection, "q", 1)
        waxwing.delete_group(topic)
        waxwing.delete_topic(topic)

        engine = connection.connection.namespace.engine
        former = engine.connection
        proxy.down = during_the_send
        proxy.cut()
        until(lambda: engine.connection is not former and (during_the_send or engine.connection))

        def connect(_: object) -> None:
            proxy.down = False

        monkeypatch.setattr("waxwing_mq.kombu._namespace.require_open_port", connect)
        put(connection, "q", 2, mandatory=True, retry=during_the_send)
        assert waxwing.describe_group(topic).pending == 1


def test_an_exchange_may_have_changed_its_kind_after_a_reconnect(
    connection: Connection, proxy: Proxy, waxwing: Client, name: str
) -> None:
    with connection_through(proxy, name) as sender:
        Inbox(sender, Queue("mine", Exchange("x", "fanout"), exclusive=True)).consumer.cancel()
        waxwing.delete_topic(f"{name}.broadcast.x")
        inbox = Inbox(connection, Queue("shared", Exchange("x", "fanout")))

        engine = sender.connection.namespace.engine
        former = engine.connection
        proxy.cut()
        until(lambda: engine.connection not in (None, former))

        sender.Producer().publish(1, exchange="x")
        assert inbox.next().payload == 1


def test_a_deleted_broadcast_topic_returns_with_its_limit(connection: Connection, waxwing: Client, name: str) -> None:
    topic = f"{name}.broadcast.celery.pidbox"
    ping = partial(connection.Producer().publish, {"method": "ping"}, exchange="celery.pidbox")
    ping()
    before = waxwing.describe_topic(topic).settings

    waxwing.delete_topic(topic)
    with pytest.raises(NotFoundError):
        ping()

    ping()
    assert waxwing.describe_topic(topic).settings == before


def test_commands_overtake_prefetched_tasks(connection: Connection) -> None:
    commands = Queue("one.celery.pidbox", Exchange("commands", "fanout"), exclusive=True)
    inbox = Inbox(connection, Queue("q"), commands)
    put(connection, "q", "task")
    for _ in range(2):
        connection.Producer().publish("revoke", exchange="commands")

    until(lambda: commands(inbox.channel).queue_declare(passive=True).message_count == 2)
    until(lambda: all(reader.peek() for reader in inbox.channel.readers.values()))
    assert [inbox.next().payload for _ in range(3)] == ["revoke", "revoke", "task"]


class TestAfterARestore:
    """The restored cluster has the same topics, but gives the offsets after the backup to other records."""

    @pytest.fixture(autouse=True)
    def start(self, tmp_path: Path) -> Iterator[None]:
        self.folder = tmp_path
        with ExitStack() as self.stack:
            self.broker = self.stack.enter_context(Broker())
            self.proxy = self.stack.enter_context(closing(Proxy(self.broker.nodes[0]["client"])))
            yield

    def connect(self) -> Connection:
        files = {name: value for name, value in self.broker.options.items() if name != "servers"}
        return connection_through(self.proxy, "celery", **files)

    def back_up(self) -> None:
        cli(self.broker, "snapshot", "save", self.folder / "backup")

    def restore(self) -> None:
        dev = self.folder / "dev"
        shutil.copytree(self.broker.dir / "dev", dev, ignore=shutil.ignore_patterns("data"))
        cli(self.broker, "snapshot", "restore", self.folder / "backup", "--data-dir", dev / "data", "--node-id", "dev")

        flags = ["-o", "json", "--no-context", "--listen", "127.0.0.1:0"]
        node = self.stack.enter_context(running(self.broker.binary, "dev", "--dir", dev, *flags))
        self.proxy.server = json.loads(line(node))["servers"][0]
        self.proxy.cut()

    def test_new_revocations_hold(self, monkeypatch: pytest.MonkeyPatch) -> None:
        worker = types.SimpleNamespace(revoked=set())
        monkeypatch.setitem(sys.modules, "celery.worker.state", worker)
        with self.connect() as connection:
            inbox = Inbox(connection, Queue("q"))

            def revoke_and_deliver(task_id: str) -> None:
                command = {"method": "revoke", "arguments": {"task_id": task_id}}
                connection.Producer().publish(command, exchange="celery.pidbox")
                put(connection, "q", [], headers={"task": "t", "id": task_id, "eta": "2020-01-01"})
                inbox.next().ack()
                settled(connection.connection.namespace.client, "celery.queue.q")

            revoke_and_deliver("saved")
            self.back_up()
            revoke_and_deliver("lost")
            self.restore()

            with pytest.raises(ConnectionError, match="another cluster"):
                inbox.next()
            inbox.channel.close()
            inbox = Inbox(connection, Queue("q"))
            revoke_and_deliver("new")

        assert worker.revoked == {"saved", "lost", "new"}

    def test_old_commands_are_not_repeated(self) -> None:
        with self.connect() as connection:
            queue = Queue("mine", Exchange("commands", "fanout"), exclusive=True)(connection)
            queue.declare()
            connection.Producer().publish("shutdown", exchange="commands")
            until(queue.get)

            self.back_up()
            self.restore()
            (feed,) = connection.connection.private["mine"]._feeds.values()
            until(lambda: feed.epoch > 1 and feed.accepted)

            connection.Producer().publish("ping", exchange="commands")
            until(lambda: queue.queue_declare(passive=True).message_count)
            assert queue.get().payload == "ping"


def test_a_revocation_ends(connection: Connection, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    worker = types.SimpleNamespace(revoked=set())
    monkeypatch.setitem(sys.modules, "celery.worker.state", worker)
    inbox = Inbox(connection, Queue("q"))
    command = {"method": "revoke", "arguments": {"task_id": ["soon", "reused", "deleted"]}}
    connection.Producer().publish(command, exchange="celery.pidbox")

    def deliver(task_id: str, hours_later: int) -> None:
        sent = time.time() + hours_later * 3600
        with monkeypatch.context() as patch:
            patch.setattr(time, "time", lambda: sent)
            put(connection, "q", [], headers={"task": "t", "id": task_id, "eta": "2020-01-01"})
        inbox.next()

    deliver("soon", 2)
    deliver("reused", 4)
    waxwing.purge_topic(f"{name}.revoked")
    deliver("deleted", 0)
    assert worker.revoked == {"soon"}


def test_after_a_rejoin_even_an_extended_lease_is_in_doubt(proxy: Proxy, name: str) -> None:
    url = f"waxwing://{proxy.address}/{name}"
    with Connection(url, transport_options={"discovery": False}) as connection, connection.SimpleQueue("jobs") as queue:
        queue.put("one")
        message = queue.get(timeout=PATIENCE)
        (member,) = message.channel._prefetch.members
        former = member.accepted

        proxy.cut()
        until(lambda: member.accepted not in (None, former))
        until(lambda: not (member._outbox or member._in_flight))

        assert message.channel.release_if_lost(message.delivery_tag)


def test_missing_tables_cause_no_failed_request_for_each_task(
    connection: Connection, waxwing: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The broker slows down an identity whose requests fail. Nothing is revoked or bound here."""
    inbox = Inbox(connection, Queue("q"))
    headers = {"task": "t", "id": "1", "eta": "2020-01-01T00:00:00+00:00"}
    refusals = watch_refusals(monkeypatch)

    for _ in range(50):
        put(connection, "q", [], headers=headers)
        inbox.next().ack()
        connection.Producer().publish("", exchange="unbound")
    assert len(refusals) < 10

    # The first revocation still counts at once.
    waxwing.publish(f"{name}.revoked", "", key="id 1")
    put(connection, "q", [], headers=headers)
    inbox.next()
    assert list(connection.connection.namespace.revocations.entries) == ["id 1"]

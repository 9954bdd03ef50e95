"""Celery's features, with real workers on one node."""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path
from typing import Any

import celery_app
import kombu.pools
import pytest
from celery import Celery, chord, version_info
from celery.exceptions import TaskRevokedError
from kombu.common import Broadcast
from kombu.exceptions import OperationalError
from support import PATIENCE, Proxy, cli, full_quota, issue, line, numbers, program, running, settled, until
from test_guides import blocks_of

from waxwing_mq import Client, ConfigError, DeniedError, NotFoundError, RejectedError
from waxwing_mq.testing import Broker

POOLS = ["prefork", "threads"]
BALLAST = os.urandom(4000).hex()  # Random, because a storage quota counts bytes after compression.


class Site:
    """An application with a namespace of its own, and its processes."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.name = f"c{uuid.uuid4().hex[:12]}"
        self.queue = f"{self.name}.queue.celery"
        self._stack = stack
        (folder / "notes").touch()
        self.configure()

    def configure(self, **settings: Any) -> None:
        broker = {"broker_transport": "waxwing_mq.kombu:Transport", "broker_url": f"waxwing:///{self.name}"}
        (self.folder / "settings.json").write_text(json.dumps(broker | settings))
        self.app = celery_app.create(self.folder)

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        path = f"{Path(__file__).parent}:{os.environ.get('PYTHONPATH', '')}"  # It may choose an older Celery.
        env = os.environ | {"CELERY_TEST_FOLDER": str(self.folder), "PYTHONPATH": path}
        command = [sys.executable, "-m", "celery", "--app", "celery_app", "--quiet", *arguments]
        process = subprocess.Popen(command, env=env, cwd=self.folder, start_new_session=True)
        self._stack.callback(kill, process)
        return process

    def worker(self, pool: str, *flags: str) -> subprocess.Popen[bytes]:
        return self.start("worker", "--pool", pool, "--concurrency", "2", *flags)

    def send(self, task: str, *arguments: Any, **options: Any) -> Any:
        return self.app.tasks[task].apply_async(arguments, **options)

    def notes(self) -> list[str]:
        return (self.folder / "notes").read_text().split()


def kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def result_of(task: Any) -> Any:
    return task.get(timeout=PATIENCE, interval=0.02)


@contextmanager
def open_site(folder: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        stack.callback(kombu.pools.reset)
        yield Site(folder, stack)


@pytest.fixture
def site(waxwing_broker: Broker, tmp_path: Path) -> Iterator[Site]:
    with open_site(tmp_path) as site:
        yield site


@pytest.mark.parametrize("pool", [*POOLS, "solo", "gevent"], scope="class")
class TestWithOneWorker:
    @pytest.fixture(scope="class")
    @staticmethod
    def site(waxwing_broker: Broker, tmp_path_factory: pytest.TempPathFactory, pool: str) -> Iterator[Site]:
        with open_site(tmp_path_factory.mktemp(pool)) as site:
            worker = site.worker(pool, "--hostname", "one@test", "--task-events")
            assert result_of(site.send("add", 1, 2)) == 3
            yield site

            site.app.control.shutdown()
            assert worker.wait(PATIENCE) == 0

    def test_chains_and_chords(self, site: Site) -> None:
        add = site.app.tasks["add"]
        assert result_of((add.s(1, 2) | add.s(3) | add.s(4)).delay()) == 10
        assert result_of(chord([add.s(i, i) for i in range(20)], site.app.tasks["total"].s()).delay()) == 380

    def test_a_retry_keeps_its_route(self, site: Site) -> None:
        assert result_of(site.send("flaky", queue="mail:eu")) == [2, "mail:eu"]
        assert result_of(site.send("flaky", exchange="media", routing_key="video.hd")) == [2, "video.hd"]

    def test_a_broadcast_task_runs(self, site: Site) -> None:
        assert result_of(site.send("add", 2, 2, queue=Broadcast("everybody"))) == 4

    def test_an_expired_task_is_revoked(self, site: Site) -> None:
        with pytest.raises(TaskRevokedError, match="expired"):
            result_of(site.send("add", 1, 1, countdown=0.2, expires=0.001))

    def test_a_task_is_requeued_and_then_dead(self, site: Site, waxwing: Client) -> None:
        site.send("refuse")
        origin = waxwing.subscribe(f"{site.name}.dead", start="earliest").next(PATIENCE).origin
        assert origin and origin.attempts == 2

    def test_inspect_and_control(self, site: Site, waxwing: Client) -> None:
        asked = {"destination": ["one@test"], "timeout": PATIENCE}
        inspect = site.app.control.inspect(**asked)
        assert inspect.stats()["one@test"]["broker"]["hostname"] == f"waxwing:///{site.name}"

        site.app.control.add_consumer("extra", reply=True, **asked)
        assert result_of(site.send("add", 3, 3, queue="extra")) == 6

        site.app.control.cancel_consumer("extra", reply=True, **asked)
        until(lambda: waxwing.describe_group(f"{site.name}.queue.extra").members == 0)

    def test_a_monitor_gets_events(self, site: Site, pool: str) -> None:
        # Before release 5.7, Celery drops the events that a thread adds while the event loop sends earlier ones.
        may_drop_events = pool == "threads" and version_info < (5, 7)

        events: list[dict[str, Any]] = []
        with site.app.connection() as connection:
            receiver = site.app.events.Receiver(connection, handlers={"task-succeeded": events.append})
            with receiver.consumer_context() as (listening, _, _):
                sent = {site.send("add", 20, 22).id}
                while not any(event["uuid"] in sent for event in events):
                    listening.drain_events(timeout=PATIENCE)
                    if may_drop_events:
                        sent.add(site.send("add", 20, 22).id)

        assert {event["result"] for event in events if event["uuid"] in sent} == {"42"}


def test_a_worker_runs_urgent_tasks_first(site: Site) -> None:
    site.configure(task_queue_max_priority=3, task_default_priority=1)
    site.send("note", "low", priority=0)
    site.send("note", "default")
    site.send("note", "high", priority=3)

    site.worker("prefork", "--concurrency", "1")
    until(lambda: len(site.notes()) == 3)
    assert site.notes() == ["high", "default", "low"]


def test_retries_chains_and_chords_keep_their_priority(site: Site, waxwing: Client) -> None:
    site.configure(task_queue_max_priority=3, task_inherit_parent_priority=True)
    site.worker("threads")
    add = site.app.tasks["add"]
    total = site.app.tasks["total"]

    assert result_of(site.send("flaky", priority=1)) == [2, "celery"]
    assert result_of((add.s(1, 2).set(priority=2) | add.s(3)).delay()) == 6
    assert result_of(chord([add.s(1, 1).set(priority=3)], total.s().set(priority=3)).delay()) == 2

    # The chord has its two tasks, and one chord_unlock for each time that Celery has looked at it.
    topics = [site.queue, *(f"{site.queue}--priority.{priority}" for priority in (1, 2, 3))]
    sent = [waxwing.describe_topic(topic).offsets[0].stop for topic in topics]
    assert sent[:3] == [0, 3, 2]
    assert sent[3] >= 3


def test_a_chord_with_a_priority_ends_in_a_queue_without_a_maximum(site: Site) -> None:
    site.worker("threads")
    header = [site.app.tasks["add"].s(1, 1)]
    assert result_of(chord(header, site.app.tasks["note"].si("mail")).apply_async(priority=3)) == "mail"


def test_an_eta_waits_in_the_broker(site: Site, waxwing: Client) -> None:
    eta = datetime.now(UTC).replace(microsecond=0) + timedelta(days=30)
    site.configure(timezone="Asia/Tokyo")
    site.send("add", 1, 1, eta=eta)
    site.send("add", 1, 1, eta=eta.replace(tzinfo=None), task_id=uuid.uuid4())
    with pytest.raises(RejectedError, match="year"):
        site.send("add", 1, 1, eta=eta + timedelta(days=365))

    assert [record.due for record in waxwing.list_scheduled() if record.topic == site.queue] == [eta, eta]
    assert waxwing.describe_topic(site.queue).records == 0


def test_tasks_that_were_revoked_without_a_worker_never_run(site: Site) -> None:
    stamped = site.app.tasks["note"].s("stamped")
    stamped.stamp(tenant="a")
    other = site.app.tasks["note"].s("other")
    other.stamp(tenant="b")
    revoked = [site.send("note", "queued"), site.send("note", "delayed", countdown=1), stamped.apply_async(countdown=1)]
    kept = other.apply_async(countdown=1)

    revoked[0].revoke()
    site.app.control.revoke([revoked[1].id, "unknown"])
    site.app.control.revoke_by_stamped_headers({"tenant": ["a", "c"]})
    site.worker("prefork")

    for task in revoked:
        with pytest.raises(TaskRevokedError):
            result_of(task)
    assert result_of(kept) == "other"
    assert site.notes() == ["other"]


def test_a_worker_that_misses_the_command_still_discards_a_delayed_task(site: Site) -> None:
    site.configure(worker_enable_remote_control=False)
    site.worker("threads")
    result_of(site.send("add", 1, 1))

    site.app.control.revoke("known-id")
    with pytest.raises(TaskRevokedError):
        result_of(site.send("note", "delayed", task_id="known-id", countdown=0.05))


def test_revoke_terminates_a_running_task(site: Site, waxwing: Client) -> None:
    site.worker("prefork")
    task = site.send("hold_late", "one")
    until(site.notes)

    task.revoke(terminate=True, signal="SIGKILL")
    with pytest.raises(TaskRevokedError):
        result_of(task)
    settled(waxwing, site.queue)


@pytest.mark.parametrize("pool", POOLS)
def test_only_the_late_task_of_a_killed_worker_returns(site: Site, waxwing: Client, pool: str) -> None:
    first = site.worker(pool)
    site.send("hold", "early")
    late = site.send("hold_late", "late")
    until(lambda: len(site.notes()) == 2 and waxwing.describe_group(site.queue).pending == 1)

    kill(first)
    (site.folder / "go").touch()
    site.worker(pool)

    assert result_of(late) == "late"
    settled(waxwing, site.queue)
    assert sorted(site.notes()) == ["early", "late", "late"]


@pytest.mark.parametrize("pool", POOLS)
def test_a_warm_shutdown_acknowledges_the_running_task(site: Site, waxwing: Client, pool: str) -> None:
    worker = site.worker(pool, "--queues", "celery,media")
    site.send("hold_late", "one")
    until(site.notes)

    # At a shutdown, Celery forgets a task whose start its pool has not yet reported, and never acknowledges it.
    until(lambda: any((site.app.control.inspect(limit=1, timeout=PATIENCE).active() or {}).values()))

    worker.terminate()
    until(lambda: waxwing.describe_group(f"{site.name}.queue.media").members == 0)
    assert waxwing.describe_group(site.queue).in_flight == 1

    (site.folder / "go").touch()
    assert worker.wait(PATIENCE) == 0
    assert waxwing.describe_group(site.queue).pending == 0


@pytest.mark.parametrize("pool", [*POOLS, "solo", "gevent"])
def test_a_worker_that_was_cut_off_leaves_its_prefetched_tasks_to_others(
    site: Site, waxwing: Client, proxy: Proxy, pool: str
) -> None:
    site.configure(broker_url=f"waxwing://{proxy.address}/{site.name}", broker_transport_options={"discovery": False})
    site.send("hold_late", "long")
    site.send("note", "prefetched")
    site.send("note", "prefetched")
    site.worker(pool, "--concurrency", "1")
    until(lambda: site.notes() and waxwing.describe_group(site.queue).in_flight == 3)

    proxy.down = True
    proxy.cut()
    with waxwing.open_consumer(site.queue) as other:
        for _ in range(3):
            other.fetch(1, PATIENCE)[0].ack()

    proxy.down = False
    until(lambda: waxwing.describe_group(site.queue).members == 1)
    (site.folder / "go").touch()

    result_of(site.send("note", "new"))
    assert site.notes() == ["long", "new"]


def test_a_worker_that_was_frozen_starts_no_task_that_others_have_done(
    site: Site, waxwing: Client, proxy: Proxy
) -> None:
    site.configure(broker_url=f"waxwing://{proxy.address}/{site.name}", broker_transport_options={"discovery": False})
    site.send("hold_late", "long")
    site.send("note", "prefetched")
    worker = site.worker("threads", "--concurrency", "1")
    until(lambda: site.notes() and waxwing.describe_group(site.queue).in_flight == 2)

    # The worker notices the cut only later, and is back at once. So it cannot tell how long it was away.
    worker.send_signal(signal.SIGSTOP)
    proxy.cut()
    with waxwing.open_consumer(site.queue) as other:
        for _ in range(2):
            other.fetch(1, PATIENCE)[0].ack()

    worker.send_signal(signal.SIGCONT)
    new = site.send("note", "new")
    until(lambda: waxwing.describe_group(site.queue).in_flight == 1)
    (site.folder / "go").touch()

    result_of(new)
    assert site.notes() == ["long", "new"]


@pytest.mark.parametrize("pool", POOLS)
def test_prefetched_tasks_wait_for_the_end_of_an_outage(site: Site, waxwing: Client, proxy: Proxy, pool: str) -> None:
    site.configure(broker_url=f"waxwing://{proxy.address}/{site.name}", broker_transport_options={"discovery": False})
    first = site.send("hold", "long")
    names = numbers(400)  # Discarding them in nested calls would overflow the stack.
    for name in names:
        site.send("note", name)
    site.worker(pool, "--concurrency", "1", "--prefetch-multiplier", "500")
    until(lambda: site.notes() and waxwing.describe_group(site.queue).in_flight == len(names))

    proxy.down = True
    proxy.cut()
    until(lambda: waxwing.describe_group(site.queue).in_flight == 0)
    (site.folder / "go").touch()
    result_of(first)

    proxy.down = False
    settled(waxwing, site.queue)
    result_of(site.send("add", 1, 1))
    assert sorted(site.notes()) == sorted(["long", *names])


def through(site: Site, proxy: Proxy, timeout: float) -> None:
    """Makes later workers use the proxy, and turns off the retries of kombu."""
    options = {"discovery": False, "timeout": timeout, "max_retries": 0}
    url = f"waxwing://{proxy.address}/{site.name}"
    site.configure(broker_url=url, broker_transport_options=options, task_publish_retry=False)


@pytest.mark.parametrize("pool", [*POOLS, "solo"])
@pytest.mark.parametrize(("task", "runs"), [("hold", 1), ("retry_late", 2)])
def test_a_send_waits_for_the_end_of_an_outage(
    site: Site, waxwing: Client, proxy: Proxy, pool: str, task: str, runs: int
) -> None:
    (site.app.tasks[task].s("first") | site.app.tasks["note"].si("last")).delay()
    through(site, proxy, timeout=3)
    site.worker(pool)
    until(site.notes)

    proxy.down = True
    proxy.cut()
    (site.folder / "go").touch()
    time.sleep(7)  # The outage outlasts two timeouts.

    proxy.down = False
    until(lambda: "last" in site.notes())
    settled(waxwing, site.queue)
    assert site.notes() == ["first"] * runs + ["last"]


def has_timed_out(task: Any) -> bool:
    """Celery records no failure for most tasks that are given back, so only the log in `capfd` shows them."""
    # capfd.readouterr truncates the file, and so would lose a line that the worker writes just after the read.
    log = os.pread(2, os.fstat(2).st_size, 0)
    return task.state == "FAILURE" or b"is given back" in log


@pytest.mark.parametrize("limit", ["time_limit", "soft_time_limit"])
def test_a_late_task_whose_time_ends_in_an_outage_runs_again(
    site: Site, proxy: Proxy, capfd: pytest.CaptureFixture[str], limit: str
) -> None:
    task = site.send("hold_late", "one", **{limit: 5})
    through(site, proxy, timeout=3)
    site.worker("prefork")
    until(site.notes)

    proxy.down = True
    proxy.cut()
    until(lambda: has_timed_out(task))

    (site.folder / "go").touch()
    proxy.down = False
    until(lambda: site.app.AsyncResult(task.id).state == "SUCCESS")  # The first result has cached its failure.


@pytest.mark.parametrize(
    ("pool", "limit", "fault"),
    [
        ("prefork", "soft_time_limit", "refusal"),
        ("prefork", "soft_time_limit", "silence"),
        ("prefork", "time_limit", "refusal"),
        ("prefork", "time_limit", "silence"),
        ("gevent", "time_limit", "refusal"),
    ],
)
def test_a_late_task_whose_time_ends_in_a_send_runs_again(
    site: Site, capfd: pytest.CaptureFixture[str], pool: str, limit: str, fault: str
) -> None:
    """The worker has not lost its connection when the time limit ends."""
    with Broker() as broker, broker.as_default(), closing(Proxy(broker.nodes[0]["client"])) as proxy:
        tasks = site.app.tasks
        site.send("note", BALLAST, queue="media")
        first = tasks["hold_late"].s("first").set(**{limit: 4})
        chain = first | tasks["note"].si("last").set(queue="media")
        through(site, proxy, timeout=30)
        site.worker(pool, "--queues", "celery")

        with full_quota(broker, f"{site.name}.queue.media") if fault == "refusal" else nullcontext():
            task = chain.delay().parent
            until(site.notes)
            proxy.mute = fault == "silence"
            (site.folder / "go").touch()
            until(lambda: has_timed_out(task))

        if proxy.mute:
            proxy.cut()
        until(lambda: site.app.AsyncResult(task.id).state == "SUCCESS")


@pytest.mark.parametrize(
    ("pool", "task", "limit"),
    [
        ("prefork", "send_late", "soft_time_limit"),
        ("prefork", "forward_late", "soft_time_limit"),
        ("prefork", "send_late", "time_limit"),
        ("gevent", "send_late", "time_limit"),
    ],
)
def test_a_task_that_is_given_back_fails_no_chord_and_calls_no_errback(
    site: Site, pool: str, task: str, limit: str
) -> None:
    with Broker() as broker, broker.as_default(), broker.client() as client:
        tasks = site.app.tasks
        site.send("note", BALLAST, queue="media")
        site.worker(pool, "--queues", "celery")

        member = tasks[task].si("member").set(**{limit: 4}).on_error(tasks["note"].si("errback"))
        sent = member.freeze()
        with full_quota(broker, f"{site.name}.queue.media"):
            body = chord([member, tasks["add"].si(1, 1)], tasks["note"].si("body")).delay()
            until(lambda: site.notes().count("member") >= 2)

        # Celery sends a retry first, and stores the state RETRY afterwards. If the retry ran at once, that could
        # overwrite its result, with any broker.
        until(lambda: sent.state in ("RETRY", "SUCCESS"))

        site.app.control.add_consumer("media")
        assert result_of(body) == "body"

        settled(client, site.queue)
        assert "errback" not in site.notes()
        assert not (site.folder / "failed").exists()


@pytest.mark.skipif(version_info < (5, 7), reason="Celery has no worker_pool_start_method")
def test_a_spawned_child_waits_in_a_send_and_its_task_runs_again(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    with Broker() as broker, broker.as_default():
        temporary = site.folder / "temporary"
        temporary.mkdir()
        monkeypatch.setenv("TMPDIR", str(temporary))

        site.configure(worker_pool_start_method="spawn", worker_proc_alive_timeout=PATIENCE)
        site.send("note", BALLAST, queue="media")
        worker = site.worker("prefork", "--queues", "celery", "--concurrency", "1")

        # The child imports the transport for its first send. That must not use up the time limit below.
        result_of(site.send("flaky"))

        with full_quota(broker, f"{site.name}.queue.media"):
            site.send("forward_late", "one", time_limit=4)
            until(lambda: site.notes().count("one") >= 2)

        worker.terminate()
        assert worker.wait(PATIENCE) == 0
        assert not list(temporary.glob("waxwing-*"))


@pytest.mark.parametrize(("task", "arguments"), [("hold", ["one"]), ("refuse", [])])
def test_an_errback_that_cannot_be_sent_does_not_stop_the_worker(site: Site, task: str, arguments: list[str]) -> None:
    with Broker() as broker, broker.as_default(), broker.client() as client:
        site.configure(broker_transport_options={"timeout": 3600})
        site.send("note", BALLAST, queue="media")
        site.worker("prefork", "--queues", "celery")
        errback = site.app.tasks["note"].si("errback").set(queue="media")

        with full_quota(broker, f"{site.name}.queue.media"):
            failing = site.send(task, *arguments, time_limit=4, link_error=errback)
            if version_info >= (5, 7) or task == "hold":  # Earlier releases record no failure for a rejected task.
                until(lambda: failing.state == "FAILURE")

            assert result_of(site.send("add", 1, 1)) == 2
            settled(client, site.queue)


def test_an_errback_without_a_response_does_not_stop_time_limits(site: Site, proxy: Proxy) -> None:
    errback = site.app.tasks["note"].si("errback").set(countdown=1)
    first = site.send("hold", "first", time_limit=1, link_error=errback)
    through(site, proxy, timeout=3)
    site.worker("prefork")

    # After one errback, the worker knows the queue. So the next errback waits in its write, and not in a lookup.
    until(lambda: first.state == "FAILURE" and "errback" in site.notes())

    site.send("hold", "second", time_limit=4, link_error=errback)
    last = site.send("hold", "last", time_limit=8)
    until(lambda: {"second", "last"} <= set(site.notes()))

    proxy.mute = True
    until(lambda: last.state == "FAILURE")


def test_a_late_task_whose_time_always_ends_in_a_send_is_dead_in_the_end(site: Site) -> None:
    with Broker() as broker, broker.as_default(), broker.client() as client:
        site.send("note", BALLAST, queue="media")
        site.worker("prefork", "--queues", "celery")
        result_of(site.send("add", 1, 1))
        client.alter_group(site.queue, backoff=[0])

        with full_quota(broker, f"{site.name}.queue.media"):
            site.send("forward_late", "one", soft_time_limit=2)
            dead = client.subscribe(f"{site.name}.dead", start="earliest").next(2 * PATIENCE)

        assert dead.origin and dead.origin.attempts == 10


@pytest.mark.parametrize("limit", ["time_limit", "soft_time_limit"])
def test_a_late_task_that_uses_up_its_own_time_fails_for_good(site: Site, waxwing: Client, limit: str) -> None:
    task = site.send("hold_late", "one", **{limit: 2})
    site.worker("prefork")

    until(lambda: task.state == "FAILURE")
    settled(waxwing, site.queue)


def test_a_late_task_that_finishes_in_an_outage_runs_once(site: Site, waxwing: Client, proxy: Proxy) -> None:
    task = site.send("hold_late", "one")
    through(site, proxy, timeout=4)
    site.worker("threads")
    until(site.notes)

    # The broker takes the task back after 5 s.
    proxy.down = True
    proxy.cut()
    until(lambda: waxwing.describe_group(site.queue).in_flight == 0)
    (site.folder / "go").touch()
    result_of(task)
    until((site.folder / "ended").exists)

    proxy.down = False
    settled(waxwing, site.queue)
    assert site.notes() == ["one"]


@pytest.mark.parametrize("pool", [*POOLS, "solo", "gevent"])
def test_at_a_limit_a_late_task_returns_and_an_early_one_fails(site: Site, pool: str) -> None:
    with Broker() as broker, broker.as_default(), broker.client() as client:
        site.configure(broker_transport_options={"timeout": 3})
        tasks = site.app.tasks
        last = tasks["note"].si("last").set(queue="media")
        (site.folder / "go").touch()
        site.worker(pool, "--queues", "celery")
        result_of(site.send("add", 1, 1))
        client.alter_group(site.queue, max_deliver=1)

        site.send("note", BALLAST, queue="media")
        with full_quota(broker, f"{site.name}.queue.media"):
            chain = (tasks["hold_late"].s("chain") | last).delay()
            site.send("forward_late", "retry")

            # Each of them has given up its place, and has not used up its only attempt.
            until(lambda: site.notes().count("chain") >= 2 and site.notes().count("retry") >= 2)
            if version_info >= (5, 7):
                assert (chain.state, (site.folder / "failed").exists()) == ("PENDING", False)

            early = (tasks["note"].s("early") | last.clone()).delay().parent
            until(lambda: early.state == "FAILURE")
            assert "storage quota" in str(early.result)

        settled(client, site.queue)
        assert client.describe_topic(f"{site.name}.queue.media").records == 3
        assert (site.notes().count("early"), client.describe_group(site.queue).dead) == (1, 0)


@pytest.mark.parametrize("acks_late", [False, True])
def test_solo_acknowledges_a_task_before_the_next(site: Site, waxwing: Client, acks_late: bool) -> None:
    site.configure(task_acks_late=acks_late)
    for name in "abc":
        site.send("note", name)
    site.send("crash")

    site.worker("solo").wait(PATIENCE)
    assert (site.notes(), waxwing.describe_group(site.queue).pending) == (["a", "b", "c"], 1)


def test_solo_starts_no_task_after_sigterm(site: Site, waxwing: Client) -> None:
    for name in "abcd":
        site.send("hold", name)
    worker = site.worker("solo")
    until(site.notes)

    worker.terminate()
    (site.folder / "go").touch()
    assert worker.wait(PATIENCE) == 0
    assert (site.notes(), waxwing.describe_group(site.queue).pending) == (["a"], 3)


def test_a_sender_does_not_wait_for_its_timeout_at_closed_ports(
    site: Site, proxy: Proxy, caplog: pytest.LogCaptureFixture
) -> None:
    options = {"discovery": False, "timeout": 3600}
    site.configure(broker_url=f"waxwing://{proxy.address}/{site.name}", broker_transport_options=options)
    site.send("add", 1, 1)

    proxy.close()
    until(lambda: "cannot connect" in caplog.text)
    for countdown in None, 10:
        with pytest.raises(OperationalError, match=proxy.address):
            site.send("add", 1, 1, countdown=countdown)


def test_a_cold_shutdown_gives_the_running_task_back(site: Site, waxwing: Client) -> None:
    worker = site.worker("prefork")
    site.send("hold_late", "one")
    until(site.notes)

    # Celery ends only the tasks whose start its main process has noticed.
    until(lambda: any(site.app.control.inspect(limit=1, timeout=PATIENCE).active().values()))
    worker.send_signal(signal.SIGQUIT)
    worker.wait(PATIENCE)
    with waxwing.open_consumer(site.queue) as consumer:
        assert [job.attempt for job in consumer.fetch(1, PATIENCE)] == [1]


def test_a_finished_task_that_is_given_back_does_not_run_again(site: Site, waxwing: Client) -> None:
    site.configure(worker_deduplicate_successful_tasks=True)
    task = site.send("hold_late", "one")
    waxwing.alter_group(site.queue, max_deliver=1)

    # A worker stores the result, and shuts down before it has acknowledged the task.
    with site.app.connection() as connection, connection.SimpleQueue("celery") as queue:
        queue.get(timeout=PATIENCE)
        site.app.backend.mark_as_done(task.id, "one")

    (site.folder / "go").touch()
    site.worker("threads")
    settled(waxwing, site.queue)
    assert (site.notes(), waxwing.describe_group(site.queue).dead) == ([], 0)


def test_beat_sends_tasks(site: Site) -> None:
    site.configure(beat_schedule={"tick": {"task": "note", "args": ["tick"], "schedule": 0.2}})
    site.worker("prefork", "--beat", "--max-tasks-per-child", "1")
    until(lambda: len(site.notes()) >= 3)


def test_a_worker_whose_group_is_deleted_fails(site: Site, waxwing: Client, capfd: pytest.CaptureFixture[str]) -> None:
    worker = site.worker("threads")
    result_of(site.send("add", 1, 1))

    waxwing.delete_group(site.queue)
    assert worker.wait(PATIENCE) == 1
    assert f"NotFoundError: consume {site.queue}" in capfd.readouterr().err


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_worker_and_a_sender_go_on_with_a_broker_that_has_lost_everything(site: Site, pool: str) -> None:
    with Broker() as broker, broker.as_default(), closing(Proxy(broker.nodes[0]["client"])) as proxy:
        through(site, proxy, timeout=30)
        site.worker(pool)
        assert result_of(site.send("add", 1, 1)) == 2

        dev = shutil.copytree(broker.dir / "dev", site.folder / "dev", ignore=shutil.ignore_patterns("data"))
        flags = ["-o", "json", "--no-context", "--listen", "127.0.0.1:0"]
        with running(broker.binary, "dev", "--dir", dev, *flags) as empty:
            proxy.server = json.loads(line(empty))["servers"][0]
            accepted = proxy.accepted
            proxy.cut()
            until(lambda: proxy.accepted >= accepted + 2)

            until(lambda: site.app.control.ping(limit=1))
            assert result_of(site.send("add", 2, 2)) == 4

            # Only the worker knows this binding.
            assert result_of(site.send("add", 3, 3, exchange="media", routing_key="video.hd")) == 6


def test_purge_counts_and_deletes(site: Site, waxwing: Client) -> None:
    site.send("add", 1, 1)
    site.send("add", 2, 2)
    assert site.app.control.purge() == 2
    settled(waxwing, site.queue)


def test_purge_deletes_the_scheduled_tasks_of_its_queue(site: Site, waxwing: Client) -> None:
    site.configure(task_queue_max_priority=1)
    site.send("add", 1, 1)
    site.send("add", 1, 1, countdown=3600, queue="other")
    for priority in 0, 1:
        site.send("add", 1, 1, countdown=3600, priority=priority)

    def scheduled() -> list[str]:
        return [record.topic for record in waxwing.list_scheduled() if record.topic.startswith(site.name)]

    assert site.start("purge", "--force", "--queues", "celery").wait(PATIENCE) == 0
    assert scheduled() == [f"{site.name}.queue.other"]
    settled(waxwing, site.queue)

    with site.app.connection_for_write() as connection:
        assert connection.default_channel.queue_purge("other") == 1
    assert scheduled() == []


def test_a_task_that_cannot_be_sent_as_asked_is_refused(site: Site, waxwing: Client) -> None:
    with pytest.raises(NotFoundError, match="no queue takes routing key 'audio'"):
        site.send("add", 1, 1, exchange="media", routing_key="audio")

    app = Celery(broker=site.app.conf.broker_url, backend="rpc://", set_as_current=False)
    with pytest.raises(ConfigError, match="rpc://"):
        app.send_task("add")
    assert waxwing.describe_topic(site.queue).records == 0


def test_the_guide_works_with_its_policy(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = blocks_of("celery.md")
    topics, policy, priorities = (text for language, text in blocks if language == "yaml")
    tasks = next(text for language, text in blocks if language == "python")
    monkeypatch.chdir(site.folder)
    Path("tasks.py").write_text(tasks)
    Path("celery.yaml").write_text(topics)
    Path("priorities.yaml").write_text(priorities)
    policy += "  - identity: spiffe://example.org/client/cleaner\n"
    policy += "    allow: [{verbs: [manage, describe], topics: ['celery.>'], groups: ['celery.>']}]\n"
    Path("policy.yaml").write_text(policy.replace("example.org", "dev.waxwing.local").replace("ops/*", "client/me"))

    with Broker() as broker:
        cli(broker, "policy", "apply", "-f", "policy.yaml")
        cli(broker, "apply", "-f", "celery.yaml")
        cli(broker, "apply", "-f", "priorities.yaml")
        web = issue(broker, "web", site.folder)
        issue(broker, "worker", site.folder)

        def env_of(name: str) -> dict[str, str]:
            return os.environ | broker.env | {"WAXWING_CERT": f"{name}.crt", "WAXWING_KEY": f"{name}.key"}

        subprocess.run(program("import tasks; tasks.greet.delay('Ada')"), env=env_of("web"), check=True)
        command = sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c1"
        with running(*command, env=env_of("worker")) as worker:
            assert worker.stderr
            assert any("hello Ada" in text for text in worker.stderr)

        sender = """
            import tasks
            tasks.app.conf.task_queue_max_priority = 3
            for priority in 1, 0, 3, 2:
                tasks.greet.apply_async([priority], queue="reports", priority=priority)
        """
        subprocess.run(program(sender), env=env_of("web"), check=True)
        with running(*command, "--queues=reports", env=env_of("worker")) as worker:
            assert worker.stderr
            greeted = (text.split()[-1] for text in worker.stderr if "hello" in text)
            assert list(islice(greeted, 4)) == ["3", "2", "1", "0"]

        options = json.loads(json.dumps(broker.options | web, default=str))
        site.configure(broker_url="waxwing://", broker_transport_options=options)
        with pytest.raises(DeniedError):
            site.send("add", 1, 1).revoke()
        with pytest.raises(DeniedError):
            site.app.control.purge()
        with pytest.raises(DeniedError, match=r"topic celery\.queue\.typo does not exist"):
            site.send("add", 1, 1, queue="typo")

        # Only an admin can purge a task that another identity has scheduled.
        site.send("add", 1, 1, countdown=3600)
        issue(broker, "cleaner", site.folder)
        purge = *command[:-2], "purge", "--force"
        refused = subprocess.run(purge, env=env_of("cleaner"), capture_output=True, text=True)
        assert refused.returncode != 0 and "needs manage and admin" in refused.stderr

        with broker.client() as operator:
            assert operator.describe_group("celery.queue.celery").pending

            subprocess.run(purge, env=os.environ | broker.env, check=True)
            assert not list(operator.list_scheduled(all=True))


@pytest.mark.parametrize("pool", POOLS)
def test_a_chain_goes_on_in_a_full_queue(site: Site, waxwing: Client, pool: str) -> None:
    """The running task fills the queue, and is acknowledged only after it has sent the next one."""
    tasks = site.app.tasks
    (site.folder / "go").touch()
    last = (tasks["hold_late"].si("first") | tasks["note"].si("last")).delay()
    waxwing.alter_topic(site.queue, max_records=1)

    site.worker(pool, "--queues", "celery")
    assert result_of(last) == "last"

"""Real workers with least privilege on three nodes, while workers and nodes die and certificates change."""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from celery import chord
from deployment import QUEUE, Deployment, kill
from kombu.connection import Connection
from kombu.exceptions import OperationalError
from support import PATIENCE, background, numbers, output_of, until

from waxwing_mq import DeniedError, RejectedError

BEYOND_LEASE_SECONDS = 40  # A lease lasts 30 s unless it is extended.
LONG_JOB_SECONDS = int(os.environ.get("WAXWING_LONG_JOB_SECONDS", BEYOND_LEASE_SECONDS))  # See `make celery-long`.
POOLS = ["prefork", "threads"]

pytestmark = pytest.mark.timeout(10 * PATIENCE)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Deployment]:
    with ExitStack() as stack:
        yield Deployment(stack, tmp_path)


def test_each_task_runs_once_through_killed_nodes_and_a_renewal(site: Deployment) -> None:
    for pool in POOLS:
        site.start_worker(pool, pool, concurrency=2)

    sent: list[str] = []
    stop = threading.Event()

    def send() -> None:
        while not stop.wait(0.02):
            name = str(len(sent))
            site.send("note", name, countdown=None if len(sent) % 3 else 1)
            sent.append(name)

    def await_both_workers() -> None:
        before = len(sent)
        until(lambda: sending.done() or len({run.worker for run in site.runs() if int(run.name) > before}) == 2)

    sending = background(send)
    try:
        await_both_workers()

        # Each node dies once, so every program also loses its own connection.
        leader = site.cluster.leader()
        for node in leader, *(node["id"] for node in site.cluster.nodes if node["id"] != leader):
            with site.cluster.killed(node):
                await_both_workers()

        site.renew("web")
        site.renew_workers(*POOLS)
        await_both_workers()
    finally:
        stop.set()

    sending.result(PATIENCE)
    site.await_empty_queue()
    assert site.started() == sorted(sent)


@pytest.mark.parametrize("pool", POOLS)
def test_a_workflow_finishes_after_a_renewal_and_without_the_leader(site: Deployment, pool: str) -> None:
    site.start_worker("only", pool, concurrency=2)
    tasks = site.web.tasks

    # The retry makes the pool connect with the old certificate.
    assert site.send("mail", "first").get(PATIENCE) == "mailed first"

    branches = [tasks["hold_late"].s(name) | tasks["mail"].s() for name in ("a", "b")]
    workflow = chord(branches, tasks["join"].s(), app=site.web).delay()
    until(lambda: site.started() == ["a", "b"])

    site.renew_workers("only")
    with site.cluster.killed(site.cluster.leader()):
        site.finish_tasks()
        assert workflow.get(PATIENCE) == "mailed a+mailed b"

    site.await_empty_queue()
    assert site.started() == ["a", "b"]


@pytest.mark.parametrize("pool", POOLS)
def test_the_tasks_of_a_worker_that_dies_with_the_leader_return(site: Deployment, pool: str) -> None:
    victim = site.start_worker("victim", pool, concurrency=2)
    site.start_task("hold_early", "early")
    site.await_empty_queue()
    late = site.start_task("hold_late", "late")
    site.send("note", "prefetched")
    until(lambda: site.observer.describe_group(QUEUE).in_flight == 2)
    site.start_worker("heir", pool, concurrency=2)

    with site.cluster.killed(site.cluster.leader()):
        kill(victim)
        site.finish_tasks()
        assert late.get(PATIENCE) == "late"
        site.await_empty_queue()

    assert site.started() == ["early", "late", "late", "prefetched"]


def test_the_tasks_of_a_killed_worker_do_not_wait_for_the_long_job_of_another(site: Deployment) -> None:
    victim = site.start_worker("victim", "prefork", concurrency=1)
    site.start_task("hold_late", "late")
    for name in "abc":  # These fill its prefetch, so the next task goes to the other worker.
        site.send("note", name)
    until(lambda: site.observer.describe_group(QUEUE).in_flight == 4)

    site.start_worker("heir", "prefork", concurrency=3)
    site.start_task("hold_late", "long")
    kill(victim)
    until(lambda: site.started().count("late") == 2)

    site.send("note", "new")
    until(lambda: site.started() == ["a", "b", "c", "late", "late", "long", "new"])


def test_the_task_of_a_killed_pool_process_returns(site: Deployment) -> None:
    site.start_worker("only", "prefork", concurrency=2)
    site.start_task("hold_late", "bystander")
    result = site.start_task("hold_late", "victim")

    os.kill(int(site.runs()[-1].pid), signal.SIGKILL)
    site.finish_tasks()

    assert result.get(PATIENCE) == "victim"
    site.await_empty_queue()
    assert site.started() == ["bystander", "victim", "victim"]


def test_new_processes_send_at_their_first_attempt_beside_a_frozen_follower(site: Deployment) -> None:
    follower = min({node["id"] for node in site.cluster.nodes} - {site.cluster.leader()})
    source = f"""
        import celery
        app = celery.Celery()
        app.conf.update({site.settings_of("web")})
        app.send_task("note", retry=False)
    """

    # Each process begins with a random address.
    with site.cluster.frozen(follower):
        for _ in range(8):
            output_of(source)


def test_the_operator_replays_a_dead_task(site: Deployment) -> None:
    result = site.send("note", "revived")
    with Connection(site.url, transport_options=site.settings_of("worker")["broker_transport_options"]) as connection:
        connection.channel().basic_get("celery").reject()
    until(lambda: site.observer.describe_topic("celery.dead").records)

    site.operate("dlq", "replay", QUEUE)
    site.start_worker("only", "solo", concurrency=1)
    assert result.get(PATIENCE) == "revived"


def test_a_worker_and_its_job_outlast_a_lost_majority(site: Deployment) -> None:
    site.start_worker("only", "prefork", concurrency=2)
    result = site.start_task("hold_late", "job")

    # The outage lasts until the sender has given up. That is as long as a lease, and as any call of the worker.
    patient = site.web.connection_for_write(transport_options={"timeout": 30})
    patient.connect()
    majority = [node["id"] for node in site.cluster.nodes[:2]]
    with patient, site.cluster.killed(*majority), pytest.raises(OperationalError):
        site.send("mail", "unsent", retry=False, connection=patient)

    assert site.send("note", "afterwards").get(PATIENCE) == "afterwards"
    until(lambda: site.answers("only"))

    site.finish_tasks()
    assert result.get(PATIENCE) == "job"
    site.await_empty_queue()
    assert site.started() == ["afterwards", "job"]


@pytest.fixture
def small_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Nodes that start later keep their data on this file system."""
    disk = tmp_path / "disk"
    disk.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", disk]).returncode:
        pytest.skip("it needs the right to mount a file system")

    monkeypatch.setattr(tempfile, "tempdir", str(disk))
    yield disk
    subprocess.run(["umount", "--lazy", disk], check=True)


def test_chains_and_retries_wait_for_a_full_disk(small_disk: Path, site: Deployment) -> None:
    for pool in POOLS:
        site.start_worker(pool, pool, concurrency=2)

    site.observer.pause_group(QUEUE)
    tasks = site.web.tasks
    names = numbers(30)
    firsts = [tasks["note" if int(name) % 2 else "note_early"].s(name) for name in names]
    results = [(first | tasks["mail"].s()).delay() for first in firsts]
    results += [site.send("mail", name, queue="celery") for name in names[:10]]

    def is_full() -> bool:
        try:
            site.observer.publish("ready", "probe")
        except RejectedError as error:
            return error.code == "full"
        return False

    # The guard of these nodes is 128 MiB.
    with open(small_disk / "ballast", "wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(small_disk).free - (100 << 20))
    until(is_full)

    site.observer.resume_group(QUEUE)
    until(site.runs)
    time.sleep(BEYOND_LEASE_SECONDS)
    (small_disk / "ballast").unlink()

    assert [result.get(PATIENCE) for result in results] == [f"mailed {name}" for name in names + names[:10]]
    site.await_empty_queue()
    assert site.started() == sorted(names)


def test_a_task_that_finishes_in_a_long_outage_runs_once(site: Deployment) -> None:
    site.start_worker("only", "prefork", concurrency=2)
    result = site.start_task("hold_late", "job")

    with site.cluster.killed(*(node["id"] for node in site.cluster.nodes)):
        site.finish_tasks()
        time.sleep(25)

    assert result.get(PATIENCE) == "job"
    site.await_empty_queue()
    assert site.started() == ["job"]


@pytest.mark.parametrize("pool", POOLS)
def test_a_rate_limited_worker_goes_on_after_a_restart(site: Deployment, pool: str) -> None:
    for name in numbers(100):
        site.send("limited", name)
    site.start_worker("only", pool, concurrency=8)
    until(lambda: site.observer.describe_group(QUEUE).in_flight == 32)

    with site.cluster.killed(*(node["id"] for node in site.cluster.nodes)):
        pass
    until(lambda: site.answers("only"))

    # If each of the 32 lost tasks used up a token, the next one would start after a minute.
    before = len(site.runs())
    began = time.monotonic()
    until(lambda: len(site.runs()) >= before + 3, PATIENCE / 2)
    assert time.monotonic() - began > 3, "the rate limit no longer holds"


def test_a_revocation_outlives_all_workers_and_nodes(site: Deployment) -> None:
    first = site.start_worker("first", "prefork", concurrency=1)
    site.observer.pause_group(QUEUE)  # On a slow machine, a task could otherwise be due before it is revoked.
    delayed = site.send("note", "delayed", countdown=10)
    queued = site.send("note", "queued")
    kept = site.send("note", "kept", countdown=10)

    with pytest.raises(DeniedError):  # The guide gives a sender no right to revoke.
        kept.revoke()

    site.monitor.control.revoke(delayed.id)
    kill(first)
    site.monitor.control.revoke(queued.id)

    with site.cluster.killed(*(node["id"] for node in site.cluster.nodes)):
        pass
    site.observer.resume_group(QUEUE)
    site.start_worker("second", "threads", concurrency=1)

    site.await_empty_queue()
    assert site.started() == ["kept"]
    assert [delayed.state, queued.state, kept.state] == ["REVOKED", "REVOKED", "SUCCESS"]


@pytest.mark.timeout(LONG_JOB_SECONDS + 10 * PATIENCE)
def test_a_long_job_runs_once(site: Deployment) -> None:
    workers = []
    results = {}
    for pool in POOLS:
        workers.append(site.start_worker(pool, pool, concurrency=2, prefetch=1))
        for task in "hold_early", "hold_late":
            results[f"{pool}-{task}"] = site.start_task(task, f"{pool}-{task}")

        # This one waits behind the jobs. It fills the worker's prefetch, so later tasks go to the next worker.
        results[f"{pool}-prefetched"] = site.send("note", f"{pool}-prefetched")
        until(lambda: site.observer.describe_group(QUEUE).in_flight == 2 * len(workers))

    site.start_worker("spare", "threads", concurrency=8)  # It would start any job that returns.

    def let_pass(name: str, seconds: int) -> None:
        """The clock is a countdown, which must run once, too."""
        results[name] = site.send("note", name, countdown=seconds)
        results[name].get(seconds + PATIENCE)

    with site.cluster.killed(site.cluster.leader()):
        let_pass("election", 1)
    site.renew_workers(*POOLS, "spare")
    let_pass("work", LONG_JOB_SECONDS)

    # In a warm shutdown, Celery's event loop stands still until the jobs end.
    for worker in workers:
        worker.terminate()
    with site.cluster.killed(site.cluster.leader()):
        let_pass("shutdown", BEYOND_LEASE_SECONDS)

    site.finish_tasks()
    assert [worker.wait(PATIENCE) for worker in workers] == [0, 0]
    site.await_empty_queue()
    assert [result.get(PATIENCE) for result in results.values()] == list(results)
    assert site.started() == sorted(results)


@pytest.mark.parametrize("is_beat", [True, False])
def test_a_new_process_waits_for_a_restart_and_warns_once(site: Deployment, is_beat: bool) -> None:
    source = f"""
        import logging, time, celery.signals, waxwing_mq.kombu
        from kombu.exceptions import OperationalError

        if {is_beat}:
            celery.signals.beat_init.send(sender=None)

        warnings = []
        logging.getLogger("waxwing_mq").addFilter(warnings.append)
        app = celery.Celery()
        app.conf.update({site.settings_of("web")})
        app.conf.broker_url = "waxwing://127.0.0.1:1"
        app.conf.broker_connection_timeout = 8

        began = time.monotonic()
        try:
            app.send_task("note")
        except OperationalError:
            print(len(warnings), time.monotonic() - began)
    """
    warnings, waited = " ".join(output_of(source)).split()
    assert warnings == "1"
    assert float(waited) >= (8 if is_beat else 3)

import itertools
import queue
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import (
    PATIENCE,
    Cluster,
    background,
    bodies,
    cli,
    fetch_all,
    fill,
    issue,
    numbers,
    responds,
    settled,
    until,
)

import waxwing_mq as mq
from waxwing_mq import Delivery


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as cluster:
        yield cluster


def test_records_are_stored_once_and_in_order_while_nodes_die(cluster: Cluster, name: str) -> None:
    with cluster.client(timeout=PATIENCE) as client:
        fill(client, name, 0)
        stop, handled, receipts = threading.Event(), set(), list[mq.Receipt]()
        subscription = client.subscribe(name)
        background(lambda: client.consume(name, lambda record: handled.add(record.text())))

        def publish() -> None:
            for i in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                receipts.append(client.send(name, str(i)))
                if i % 20 == 0:
                    receipts[max(i - 20, 0)].result()

        def progress() -> None:
            goal = len(receipts) + 200
            until(lambda: len(receipts) > goal or publishing.done())

        publishing = background(publish)
        for victim in cluster.leader, lambda: client.connect().node:
            progress()
            with cluster.killed(victim()):
                progress()
        stop.set()
        publishing.result(PATIENCE)
        sent = numbers(len(receipts))
        assert [str(receipt.result().offset) for receipt in receipts] == sent == bodies(client, name)
        assert [subscription.next(PATIENCE).text() for _ in sent] == sent
        settled(client, name)
        assert handled == set(sent)


def test_an_idle_worker_leaves_a_frozen_node(cluster: Cluster, name: str) -> None:
    with cluster.client() as worker:
        fill(worker, name, 0)
        got = queue.Queue[Delivery]()
        background(lambda: worker.consume(name, got.put))
        until(lambda: worker.describe_group(name).members == 1)
        node, began = worker.connect().node, time.monotonic()
        with cluster.frozen(node):
            until(lambda: worker.connect().node != node)
            assert time.monotonic() - began < 15
            worker.publish(name, "moved")
            assert got.get(timeout=PATIENCE).text() == "moved"


def test_a_renewal_disturbs_nothing_and_a_revocation_ends_everything(
    cluster: Cluster, name: str, tmp_path: Path
) -> None:
    with cluster.client(**issue(cluster, name, tmp_path)) as client:
        fill(client, name, 1)
        renewed, got, asked = threading.Event(), queue.Queue[Delivery](), threading.Event()

        def handle(record: Delivery) -> None:
            got.put(record)
            renewed.wait(PATIENCE)

        def answer(request: mq.Request) -> str:
            if request.body:
                asked.set()
                renewed.wait(PATIENCE)
            return "answer"

        subscription = client.subscribe(name, start="earliest")
        workers = [background(lambda: client.consume(name, handle)), background(lambda: client.respond(name, answer))]
        first, before = got.get(timeout=PATIENCE), client.connect()
        until(lambda: responds(client, name))
        reply = background(lambda: client.request(name, "slow"))
        assert asked.wait(PATIENCE)
        cli(cluster, "cert", "renew", tmp_path / f"{name}.crt")
        until(lambda: client.connect() is not before)
        renewed.set()
        assert reply.result(PATIENCE).text() == "answer" and not client.connect().resumed
        until(lambda: len(client._core().engine.connections) == 1)
        client.publish(name, "1")
        second = got.get(timeout=PATIENCE)
        assert (second.offset, first.lease_lost) == (1, False) and second.publisher_spki != first.publisher_spki
        assert [subscription.next(PATIENCE).text() for _ in range(2)] == ["0", "1"] and responds(client, name)

        cli(cluster, "revoke", "add", "--identity", before.identity, "--yes")
        for error in *(w.exception(PATIENCE) for w in workers), background(subscription.next).exception(PATIENCE):
            assert isinstance(error, mq.RefusedError) and error.code == "revoked"
        with pytest.raises(mq.RefusedError, match="revoked"):
            client.publish(name, "")


def test_closing_returns_while_all_nodes_are_down(cluster: Cluster, name: str) -> None:
    client = cluster.client(timeout=10 * PATIENCE)
    fill(client, name, 1)
    got, release = threading.Event(), threading.Event()

    def handle(_: Delivery) -> None:
        got.set()
        release.wait(PATIENCE)

    worker = background(lambda: client.consume(name, handle))
    reader = background(client.subscribe(name).next)
    assert got.wait(PATIENCE)
    with cluster.killed(*(node["id"] for node in cluster.nodes)):
        until(lambda: not client._core().engine.connection)
        receipt, call = client.send(name, "unsent"), background(lambda: client.describe_topic(name))
        release.set()
        assert isinstance(background(lambda: client.close(timeout=0.5)).exception(PATIENCE), mq.ClosedError)
        worker.result(PATIENCE)
        for waiting in reader, call, background(receipt.result):
            assert isinstance(waiting.exception(PATIENCE), mq.ClosedError)


def test_fetched_jobs_are_settled_after_their_leader_has_died(cluster: Cluster, name: str) -> None:
    with cluster.client(timeout=PATIENCE) as client:
        fill(client, name, 50)
        with client.open_consumer(name) as consumer:
            jobs = fetch_all(consumer, 50)
            with cluster.killed(cluster.leader()):
                for job in jobs:
                    job.ack()
                consumer.flush()
                assert client.describe_group(name).pending == 0


def test_jobs_that_are_interrupted_without_a_majority_have_not_failed(cluster: Cluster, name: str) -> None:
    first_runs: list[Delivery] = []
    done = set()

    def handle(job: Delivery) -> None:
        if len(first_runs) < 4:
            first_runs.append(job)
            until(lambda: job.lease_lost)
            if job.offset == 0:
                return
            raise mq.Reject("interrupted") if job.offset % 2 else InterruptedError
        done.add(job.offset)

    with cluster.client(timeout=PATIENCE) as client:
        fill(client, name, 4, max_deliver=1, ack_wait=6)
        background(lambda: client.consume(name, handle, concurrency=4))
        until(lambda: len(first_runs) == 4)

        others = {node["id"] for node in cluster.nodes} - {client.connect().node}
        with cluster.killed(*others):
            until(lambda: all(job.lease_lost for job in first_runs))

        settled(client, name)
        assert done == {0, 1, 2, 3}

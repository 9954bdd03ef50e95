import time

import pytest
from support import PATIENCE, numbers

from waxwing_mq import Client, RejectedError
from waxwing_mq.testing import Broker


def test_a_full_queue_holds_up_only_its_own_records(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    waxwing.create_topic(name, queue=True, max_records=1)
    waxwing.create_group(name, name)
    waxwing.create_topic(f"{name}.other")
    waxwing.publish(name, "0")

    with waxwing_broker.client(buffer_bytes=1000, timeout=PATIENCE) as publisher:
        waiting = publisher.send(name, "1".ljust(2000))  # It fills the buffer.
        started = time.monotonic()
        publisher.publish(f"{name}.other", "passes")
        assert time.monotonic() - started < PATIENCE / 2
        assert not waiting.done()

        seen: list[str] = []
        with waxwing.open_consumer(name) as consumer:
            while len(seen) < 2:
                for job in consumer.fetch(1):
                    seen.append(job.text().strip())
                    job.ack()

        assert (seen, waiting.result().offset) == (numbers(2), 1)


def test_a_worker_fills_its_own_queue_to_twice_the_limit(waxwing: Client, name: str) -> None:
    waxwing.create_topic(name, queue=True, max_records=2)
    waxwing.create_group(name, name)
    waxwing.publish(name, "job")

    with waxwing.open_consumer(name) as consumer:
        assert consumer.fetch(1)
        for _ in range(3):
            waxwing.publish(name, "next")
        with pytest.raises(RejectedError, match="twice its limit"):
            waxwing.publish(name, "next")


def test_the_second_client_of_a_worker_has_the_same_room(waxwing: Client, waxwing_broker: Broker, name: str) -> None:
    waxwing.create_topic(name, queue=True, max_records=2)
    waxwing.create_group(name, name)

    with waxwing_broker.client(worker=True) as publisher:
        for _ in range(4):
            publisher.publish(name, "next")
        with pytest.raises(RejectedError, match="twice its limit"):
            publisher.publish(name, "next")

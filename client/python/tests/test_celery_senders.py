"""How long a send waits, which depends on whether Celery has started the process as a worker or as beat."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest
from kombu.exceptions import OperationalError
from support import PATIENCE, Cluster, Proxy, background, line, program, running, until
from test_celery import Site, open_site

from waxwing_mq import Client
from waxwing_mq.testing import Broker

# gunicorn kills a process whose request takes 30 s.
SEND_SECONDS_MAX = 20


@pytest.fixture
def site(waxwing_broker: Broker, tmp_path: Path) -> Iterator[Site]:
    with open_site(tmp_path) as site:
        yield site


@pytest.mark.parametrize("module", ["celery.apps.worker", "celery.apps.beat"])
def test_importing_a_module_of_celery_makes_no_worker(proxy: Proxy, name: str, module: str) -> None:
    source = f"""
        import {module}
        from celery import Celery
        from kombu.exceptions import OperationalError

        app = Celery(broker="waxwing://{proxy.address}/{name}")
        app.conf.broker_transport = "waxwing_mq.kombu:Transport"
        app.conf.broker_transport_options = {{"discovery": False, "timeout": 2}}
        app.send_task("add")
        input("sent\\n")
        try:
            app.send_task("add")
        except OperationalError:
            print("failed")
    """
    with running(*program(source)) as web:
        assert line(web) == "sent"
        proxy.close()
        output, errors = web.communicate("\n", PATIENCE)
    assert output == "failed\n", errors


def test_a_quiet_beat_waits_for_a_full_queue(site: Site, waxwing: Client) -> None:
    """It imports the transport after its signal."""
    schedule = {"tick": {"task": "note", "args": ["tick"], "schedule": 0.2}}
    site.configure(beat_schedule=schedule, broker_transport_options={"timeout": 1})
    site.send("note", "first")
    waxwing.alter_topic(site.queue, max_records=1)

    log = site.folder / "beat.log"
    site.start("beat", "--logfile", str(log))
    until(lambda: log.exists() and "is full" in log.read_text())
    assert "a send waits, and is repeated" in log.read_text()


def seconds_to_fail(send: Callable[[], object]) -> float:
    began = time.monotonic()
    with pytest.raises(OperationalError):
        send()
    return time.monotonic() - began


@pytest.mark.parametrize("outage", ["frozen", "no majority"])
def test_a_send_fails_in_time(tmp_path: Path, outage: str) -> None:
    with closing(Cluster()) as cluster, cluster.as_default(), open_site(tmp_path) as site:
        leader = cluster.leader()
        others = [node["id"] for node in cluster.nodes if node["id"] != leader]
        site.send("add", 1, 1)

        # Each of them waits at another step. The last one also needs a new connection of kombu.
        sends: list[Callable[[], object]] = [
            lambda: site.send("add", 1, 1),
            lambda: site.send("add", 1, 1, countdown=60),
            lambda: site.send("add", 1, 1, queue="undeclared"),
            lambda: site.send("add", 1, 1, connection=site.app.connection_for_write()),
        ]

        with ExitStack() as stack:
            for node in [*others, leader] if outage == "frozen" else others:
                stack.enter_context(cluster.frozen(node))

            # The second round begins when the client and the nodes have noticed the outage.
            for _ in range(2):
                failing = [background(partial(seconds_to_fail, send)) for send in sends]
                seconds = [future.result(PATIENCE) for future in failing]
                assert max(seconds) < SEND_SECONDS_MAX, seconds

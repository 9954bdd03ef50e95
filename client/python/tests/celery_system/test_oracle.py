"""Every workflow that RabbitMQ always finishes under a fault must be finished on Waxwing, too.

All combinations of pool, acknowledgement and workflow run at once, each in a queue of its own. Beside them, a queue
with priorities has a backlog, which both brokers must deliver in the same order after the fault.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import kombu.pools
import pytest
import workflows
from celery import chord
from deployment import Deployment, kill
from rabbitmq import RabbitMQ
from support import PATIENCE, until
from workflows import PRIORITY_QUEUE

POOLS = "prefork", "threads", "solo"
ACKS = "early", "late"
KINDS = "retry", "chain", "chord"
NAMES = {"-".join(parts) for parts in product(POOLS, ACKS, KINDS)}

PRIORITIES = 1, 0, 9, 2  # In the order of sending. One is above the queue's maximum.
FIRST_RUNS = [f"{priority}/0" for priority in sorted(PRIORITIES, reverse=True)]
REPORTS = {*FIRST_RUNS, *(f"{priority}/1" for priority in PRIORITIES)}

FAULT_SECONDS = 25
RABBITMQ_SECONDS = 15  # How long RabbitMQ gets for its workflows, once it has finished the first.
RABBITMQ_RUNS = 3  # It finishes a workflow "always" if it does so this often.

pytestmark = [
    pytest.mark.timeout(30 * PATIENCE),
    pytest.mark.skipif(not shutil.which("rabbitmq-server"), reason="it needs RabbitMQ, or micromamba to install it"),
]


class Broker(NamedTuple):
    sender: dict[str, Any]  # Celery's settings.
    worker: dict[str, Any]
    frozen_follower: Callable[[], AbstractContextManager[None]]
    outage: Callable[[], AbstractContextManager[None]]


def waxwing(stack: ExitStack, folder: Path) -> Broker:
    site = Deployment(stack, folder, NAMES)
    nodes = [node["id"] for node in site.cluster.nodes]

    def frozen_follower() -> AbstractContextManager[None]:
        return site.cluster.frozen(min(set(nodes) - {site.cluster.leader()}))

    outage = partial(site.cluster.killed, *nodes)
    return Broker(site.settings_of("web"), site.settings_of("worker"), frozen_follower, outage)


def rabbitmq(stack: ExitStack, folder: Path) -> Broker:
    cluster = RabbitMQ(stack, folder)
    settings = {
        "broker_url": ";".join(f"amqp://{address}" for address in cluster.addresses.values()),
        "broker_transport_options": {"confirm_publish": True},
    }

    # The queues are on the first node, so RabbitMQ gets the mildest case.
    return Broker(settings, settings, partial(cluster.frozen, "n3"), cluster.killed)


class Run:
    """The application on one broker."""

    def __init__(self, stack: ExitStack, folder: Path, broker: Broker) -> None:
        self.broker = broker
        self.folder = folder
        self.workers: list[subprocess.Popen[bytes]] = []
        self._stack = stack

        (folder / "results").mkdir(exist_ok=True)
        (folder / "reports").touch()
        self._app = workflows.create(folder, broker.sender)
        stack.callback(kombu.pools.reset)

    def start_workers(self) -> None:
        for pool, acks in product(POOLS, ACKS):
            queues = [f"{pool}-{acks}-{kind}" for kind in KINDS]

            # A solo worker can wait at only one gate.
            for own in queues if pool == "solo" else [",".join(queues)]:
                self._start_worker(own, pool, len(KINDS), task_acks_late=acks == "late")

        # This worker has no room for the backlog while it waits at the gate.
        self._start_worker(PRIORITY_QUEUE, "threads", 1, task_acks_late=True, worker_prefetch_multiplier=1)

    def _start_worker(self, queues: str, pool: str, concurrency: int, **settings: Any) -> None:
        settings = self.broker.worker | settings
        env = os.environ | {"WORKFLOWS_FOLDER": str(self.folder), "WORKFLOWS_SETTINGS": json.dumps(settings)}
        env["PYTHONPATH"] = str(Path(__file__).parent.parent)  # It has the result backend.

        command = [sys.executable, "-m", "celery", "--quiet", "--app=workflows:application", "worker"]
        command += [f"--hostname={queues}", f"--queues={queues}", f"--pool={pool}", f"--concurrency={concurrency}"]
        worker = subprocess.Popen(command, cwd=Path(__file__).parent, env=env, start_new_session=True)
        self._stack.callback(kill, worker)
        self.workers.append(worker)

    def _task(self, task: str, queue: str, argument: str) -> Any:
        return self._app.tasks[task].si(argument).set(queue=queue)

    def send_workflow(self, name: str) -> None:
        steps = self._task("step", name, name) | self._task("step", name, name)
        last = self._task("mark", name, f"{name}.finished")

        if name.endswith("retry"):
            self._task("retry", name, name).delay()
        elif name.endswith("chain"):
            (steps | last).delay()
        else:
            chord([steps, self._task("mark", name, f"{name}.branch")], last, app=self._app).delay()

    def send_reports(self) -> None:
        """Stops the worker of the priority queue at the gate, and puts a backlog behind it."""
        self._task("step", PRIORITY_QUEUE, PRIORITY_QUEUE).delay()
        until(lambda: PRIORITY_QUEUE in self.names("started"), 3 * PATIENCE)

        for priority in PRIORITIES:
            self._app.tasks["report"].apply_async(queue=PRIORITY_QUEUE, priority=priority)

    def reports(self) -> list[str]:
        """Returns the reports in the order of their first runs. After a fault, a task may run twice."""
        return list(dict.fromkeys((self.folder / "reports").read_text().split()))

    def names(self, suffix: str) -> set[str]:
        return {file.stem for file in self.folder.glob(f"*.{suffix}")}

    def open_gate(self) -> None:
        (self.folder / "gate").touch()

    def await_workers(self) -> None:
        for name in NAMES:
            self._task("mark", name, f"{name}.alive").apply_async(retry_policy={"max_retries": PATIENCE})
        until(lambda: self.names("alive") == NAMES, 3 * PATIENCE)


def frozen_node(run: Run) -> None:
    with run.broker.frozen_follower():
        run.open_gate()
        time.sleep(FAULT_SECONDS)


def outage(run: Run) -> None:
    with run.broker.outage():
        run.open_gate()
        time.sleep(FAULT_SECONDS)


def killed_workers(run: Run) -> None:
    for worker in run.workers:
        kill(worker)

    run.open_gate()
    run.start_workers()


class Outcome(NamedTuple):
    finished: set[str]
    delivery_info: dict[str, Any]  # Of an ordinary task.
    reports: list[str]


Fault = Callable[[Run], None]


def outcome_on(start: Callable[[ExitStack, Path], Broker], fault: Fault, wanted: set[str], seconds: int) -> Outcome:
    """Lets a fault strike while all workflows wait at the gate. Then gives the wanted ones some seconds to finish."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        run = Run(stack, folder, start(stack, folder))

        for name in NAMES:
            run.send_workflow(name)
        run.start_workers()
        until(lambda: run.names("started") == NAMES, 3 * PATIENCE)
        run.send_reports()

        fault(run)
        run.await_workers()
        with suppress(AssertionError):
            if start is rabbitmq:
                # It gets few seconds, and on a busy machine even its first workflow can take longer.
                until(lambda: run.names("finished"), 2 * PATIENCE)
            until(lambda: run.names("finished") >= wanted, seconds)

        with suppress(AssertionError):
            until(run.reports, 2 * PATIENCE)
            until(lambda: set(run.reports()) >= REPORTS, seconds)

        info = folder / f"{min(NAMES)}.alive"
        until(info.read_text)
        return Outcome(run.names("finished"), json.loads(info.read_text()), run.reports())


def first_runs(outcome: Outcome) -> list[str]:
    """Leaves out the retries, because a fast worker may have the next task before the retry is sent."""
    return [report for report in outcome.reports if report in FIRST_RUNS]


@pytest.mark.parametrize("fault", [frozen_node, outage, killed_workers])
def test_waxwing_finishes_what_rabbitmq_always_does(fault: Fault) -> None:
    oracle = outcome_on(rabbitmq, fault, NAMES, RABBITMQ_SECONDS)
    assert oracle.finished, "RabbitMQ has finished nothing, so it is no oracle"

    ours = outcome_on(waxwing, fault, oracle.finished, 2 * PATIENCE)
    print(f"unfinished on RabbitMQ: {sorted(NAMES - oracle.finished)}; on Waxwing: {sorted(NAMES - ours.finished)}")

    # RabbitMQ may only have been lucky.
    lost = oracle.finished - ours.finished
    for _ in range(RABBITMQ_RUNS - 1):
        if lost:
            lost &= outcome_on(rabbitmq, fault, lost, RABBITMQ_SECONDS).finished

    assert not lost
    assert ours.delivery_info == oracle.delivery_info

    print(f"reports on RabbitMQ: {oracle.reports}; on Waxwing: {ours.reports}")
    assert set(ours.reports) == REPORTS
    assert first_runs(ours) == FIRST_RUNS

    # RabbitMQ may have lost a retry, or been too slow for the last reports.
    assert first_runs(oracle), "RabbitMQ has run no report, so it is no oracle"
    assert first_runs(oracle) == [report for report in first_runs(ours) if report in oracle.reports]
    assert set(oracle.reports) <= set(ours.reports)

"""Three nodes with the topics and the policy of the guide, and real workers that have only the rights shown there."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

import shop
from support import PATIENCE, Cluster, cli, issue, settled, until

GUIDE = Path(__file__).parents[4] / "docs/guides/celery.md"
QUEUE = "celery.queue.celery"

# The test itself watches the cluster with the identity of 'waxwing dev'. Celery never gets that certificate.
OBSERVER = """  - identity: %s
    allow:
      - {verbs: [publish, subscribe, manage], topics: [">"]}
      - {verbs: [describe], groups: [">"]}
      - {verbs: [observe, admin]}
"""


class Run(NamedTuple):
    """A line of the journal: a task has started."""

    name: str
    worker: str
    pid: str


class Deployment:
    """`web` and `monitor` are the application with these identities. Closing the stack ends all processes."""

    def __init__(self, stack: ExitStack, folder: Path, queues: Iterable[str] = ("mail",)) -> None:
        self._stack = stack
        self._folder = folder
        self._workers: dict[str, subprocess.Popen[bytes]] = {}
        (folder / "results").mkdir()
        (folder / "journal").touch()

        self.cluster = stack.enter_context(Cluster())
        self.observer = stack.enter_context(self.cluster.client(timeout=PATIENCE))
        self.observer.create_topic("ready")  # Cluster.killed publishes to it.
        self._follow_guide([f"celery.queue.{queue}" for queue in queues])

        self.url = ";".join(f"waxwing://{node['client']}" for node in self.cluster.nodes)
        self.web = stack.enter_context(shop.create(folder, self.url, "web"))
        self.monitor = stack.enter_context(shop.create(folder, self.url, "monitor"))
        stack.callback(self.web.pool.force_close_all)
        stack.callback(self.monitor.pool.force_close_all)

    def _follow_guide(self, queues: list[str]) -> None:
        topics, policy, priorities = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
        observer = self.observer.connect().identity
        domain = observer.split("/")[2]

        file = self._folder / "document.yaml"
        file.write_text(policy.replace("example.org", domain) + OBSERVER % observer)
        cli(self.cluster, "policy", "apply", "-f", file, "--yes")

        further = {
            "topics": {queue: {"queue": True} for queue in queues},
            "groups": {queue: {"topics": [queue], "dead_letter": "celery.dead"} for queue in queues},
        }
        issue(self.cluster, "ops", self._folder, "--id", f"spiffe://{domain}/ops/ada")
        for document in topics, priorities, json.dumps(further):
            file.write_text(document)
            self.operate("apply", "-f", file, "--yes")

        for identity in "web", "worker", "monitor":
            issue(self.cluster, identity, self._folder)

    def operate(self, *arguments: str | Path) -> str:
        """Runs a command as the guide's operator."""
        return cli(self.cluster, *arguments, f"--cert={self._folder}/ops.crt", f"--key={self._folder}/ops.key")

    def settings_of(self, identity: str) -> dict[str, Any]:
        return shop.broker_settings(self._folder, self.url, identity)

    def start_worker(self, name: str, pool: str, concurrency: int, prefetch: int = 4) -> subprocess.Popen[bytes]:
        """Starts a worker, and waits until it answers. `prefetch` is for each of its processes or threads."""
        command = [sys.executable, "-m", "celery", "--quiet", "--app=shop:application", "worker", "--task-events"]
        command += [f"--hostname=celery@{name}", "--queues=celery,mail"]
        command += [f"--pool={pool}", f"--concurrency={concurrency}", f"--prefetch-multiplier={prefetch}"]
        env = os.environ | {"SHOP_FOLDER": str(self._folder), "SHOP_URL": self.url}
        env["PYTHONPATH"] = str(Path(__file__).parent.parent)  # It has the result backend.

        worker = subprocess.Popen(command, cwd=Path(__file__).parent, env=env, start_new_session=True)
        self._stack.callback(kill, worker)
        self._workers[name] = worker

        until(lambda: self.answers(name))
        return worker

    def answers(self, worker: str) -> bool:
        assert self._workers[worker].poll() is None, f"the worker {worker} has ended"
        return bool(self.monitor.control.ping([f"celery@{worker}"]))

    def send(self, task: str, name: str, **options: Any) -> Any:
        return self.web.tasks[task].apply_async([name], **options)

    def start_task(self, task: str, name: str) -> Any:
        """Sends a task, and waits until it runs."""
        result = self.send(task, name)
        until(lambda: name in self.started())
        return result

    def finish_tasks(self) -> None:
        (self._folder / "finish").touch()

    def runs(self) -> list[Run]:
        whole_lines = (self._folder / "journal").read_text().split("\n")[:-1]
        return [Run(*line.split()) for line in whole_lines]

    def started(self) -> list[str]:
        """Returns the sorted names of the tasks that have started, once for each start."""
        return sorted(run.name for run in self.runs())

    def await_empty_queue(self) -> None:
        """Waits until no task can start any more."""
        until(lambda: not list(self.observer.list_scheduled(all=True)))
        settled(self.observer, QUEUE)

    def renew_workers(self, *workers: str) -> None:
        """Renews the certificate of the workers, and waits until they use it."""
        old = self._key_of(workers[0])
        self.renew("worker")
        until(lambda: all(self._key_of(worker) != old for worker in workers))

    def renew(self, identity: str) -> None:
        cli(self.cluster, "cert", "renew", self._folder / f"{identity}.crt")

    def _key_of(self, worker: str) -> str:
        """Returns the hash of the public key with which a worker publishes a reply."""
        with self.observer.subscribe("celery.broadcast.reply.celery.pidbox") as replies:
            until(lambda: self.answers(worker))
            return next(reply.publisher_spki.hex() for reply in replies if f"celery@{worker}" in reply.json())


def kill(worker: subprocess.Popen[bytes]) -> None:
    """Kills a worker with its pool, as the loss of its machine would."""
    if worker.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()

"""The application that runs on both brokers. Each workflow stops at a gate, and must send tasks after it."""

import json
import os
import time
from pathlib import Path
from typing import Any

from celery import Celery
from kombu.entity import Queue
from result_files import backend_in

PRIORITY_QUEUE = "reports"  # The guide declares it, with the maximum 3.


def create(folder: Path, settings: dict[str, Any]) -> Celery:
    """Tasks report their progress by files in the folder, such as `NAME.finished`."""
    app = Celery("workflows", backend=backend_in(folder / "results"), set_as_current=False)
    app.conf.update(settings)
    app.amqp.queues.add(Queue(PRIORITY_QUEUE, routing_key=PRIORITY_QUEUE, max_priority=3))

    def step(name: str) -> None:
        (folder / f"{name}.started").touch()
        while not (folder / "gate").exists():
            time.sleep(0.2)

    def mark(task: Any, file: str) -> None:
        (folder / file).write_text(json.dumps(task.request.delivery_info))

    def retry(task: Any, name: str) -> None:
        step(name)
        if task.request.retries < 2:
            raise task.retry(countdown=0.5)
        mark(task, f"{name}.finished")

    def report(task: Any) -> None:
        """Notes its priority and its retries, and is retried once."""
        with open(folder / "reports", "a") as reports:
            print(f"{task.request.delivery_info['priority']}/{task.request.retries}", file=reports)
        if not task.request.retries:
            raise task.retry(countdown=0)

    app.task(report, name="report", bind=True, shared=False)
    app.task(step, name="step", shared=False)
    app.task(mark, name="mark", bind=True, shared=False)
    app.task(retry, name="retry", bind=True, shared=False)
    return app


if "WORKFLOWS_FOLDER" in os.environ:  # This is a worker.
    application = create(Path(os.environ["WORKFLOWS_FOLDER"]), json.loads(os.environ["WORKFLOWS_SETTINGS"]))
    application.set_default()

"""The Celery application of test_celery.py. Its results and markers are files in the folder of a test."""

import json
import os
import signal
from pathlib import Path
from typing import Any

from celery import Celery
from celery.exceptions import Reject
from celery.signals import task_failure, task_postrun
from kombu.common import Broadcast
from kombu.entity import Exchange, Queue
from result_files import backend_in
from support import until


def create(folder: Path) -> Celery:
    """Returns an application with the settings in the folder."""
    app = Celery("tests", backend=backend_in(folder), set_as_current=False)
    app.conf.update(json.loads((folder / "settings.json").read_text()))

    def add(x: int, y: int) -> int:
        return x + y

    def total(numbers: list[int]) -> int:
        return sum(numbers)

    def note(text: str) -> str:
        with open(folder / "notes", "a") as notes:
            print(text, file=notes)
        return text

    def hold(text: str) -> str:
        note(text)
        until((folder / "go").exists)
        return text

    def flaky(task: Any) -> Any:
        if task.request.retries < 2:
            raise task.retry(countdown=0.1)
        return task.request.retries, task.request.delivery_info["routing_key"]

    def retry_once(task: Any, text: str) -> str:
        hold(text)
        if not task.request.retries:
            raise task.retry(countdown=0.1)
        return text

    def forward(task: Any, text: str) -> None:
        """Sends a task to the queue `media` by a retry, and finishes there."""
        note(text)
        if not task.request.retries:
            raise task.retry(countdown=0, queue="media")

    def send_note(text: str) -> None:
        note(text)
        app.tasks["note"].apply_async(["sent"], queue="media")

    def crash() -> None:
        os.kill(os.getpid(), signal.SIGKILL)

    def refuse(task: Any) -> None:
        raise Reject(requeue=not task.request.delivery_info["redelivered"])

    app.task(add, name="add", shared=False)
    app.task(total, name="total", shared=False)
    app.task(note, name="note", shared=False)
    app.task(hold, name="hold", shared=False)
    app.task(hold, name="hold_late", acks_late=True, shared=False)
    app.task(flaky, name="flaky", bind=True, shared=False)
    app.task(refuse, name="refuse", bind=True, acks_late=True, shared=False)
    app.task(retry_once, name="retry_late", bind=True, acks_late=True, shared=False)
    app.task(forward, name="forward_late", bind=True, acks_late=True, shared=False)
    app.task(send_note, name="send_late", acks_late=True, shared=False)
    app.task(crash, name="crash", shared=False)
    return app


if "CELERY_TEST_FOLDER" in os.environ:  # This is a worker.
    application = create(Path(os.environ["CELERY_TEST_FOLDER"]))
    application.set_default()
    task_postrun.connect(lambda **_: Path("ended").touch(), weak=False)
    task_failure.connect(lambda **_: Path("failed").touch(), weak=False)

    # Only the workers know these bindings.
    application.conf.task_queues = [
        Queue("celery"),
        Queue("mail:eu", routing_key="mail"),
        Queue("media", Exchange("media", "topic"), "video.#"),
        Broadcast("everybody"),
    ]

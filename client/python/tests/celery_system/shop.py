"""The application of these tests. Its tasks write a journal, so that a test can count how often each has run."""

import os
import time
from pathlib import Path
from typing import Any

from celery import Celery
from result_files import backend_in


def broker_settings(folder: Path, url: str, identity: str) -> dict[str, Any]:
    files = {"cert": f"{folder}/{identity}.crt", "key": f"{folder}/{identity}.key", "ca": f"{folder}/roots.crt"}
    return {"broker_transport": "waxwing_mq.kombu:Transport", "broker_url": url, "broker_transport_options": files}


def create(folder: Path, url: str, identity: str) -> Celery:
    """Returns the application for an identity. The folder has the certificates, the journal and the results."""
    app = Celery("shop", backend=backend_in(folder / "results"), set_as_current=False)
    app.conf.update(broker_settings(folder, url, identity))
    app.conf.task_routes = {"mail": {"queue": "mail"}}

    def note(task: Any, name: str) -> str:
        with open(folder / "journal", "a") as journal:
            journal.write(f"{name} {task.request.hostname} {os.getpid()}\n")
        return name

    def hold(task: Any, name: str) -> str:
        """Runs until the test creates the file `finish`."""
        note(task, name)
        while not (folder / "finish").exists():
            time.sleep(0.2)
        return name

    def mail(task: Any, text: str) -> str:
        if not task.request.retries:
            raise task.retry(countdown=0.5)
        return f"mailed {text}"

    def join(task: Any, texts: list[str]) -> str:
        return "+".join(texts)

    options = {"bind": True, "shared": False}
    app.task(note, name="note", acks_late=True, **options)
    app.task(note, name="note_early", **options)
    app.task(note, name="limited", rate_limit="30/m", **options)
    app.task(hold, name="hold_early", **options)
    app.task(hold, name="hold_late", acks_late=True, reject_on_worker_lost=True, **options)
    app.task(mail, name="mail", **options)
    app.task(join, name="join", **options)
    return app


if "SHOP_FOLDER" in os.environ:  # This is a worker.
    application = create(Path(os.environ["SHOP_FOLDER"]), os.environ["SHOP_URL"], "worker")
    application.set_default()

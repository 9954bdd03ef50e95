"""A release of Python or Celery that lacks a private part ends the program at its start, with the part's name."""

import subprocess

import pytest
from support import PATIENCE, program

from waxwing_mq._internals import verified_chain
from waxwing_mq.testing import Broker


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (
            "import asyncio.selector_events as events; del events.BaseSelectorEventLoop._close_self_pipe\n"
            "import waxwing_mq",
            "needs asyncio.selector_events.BaseSelectorEventLoop._close_self_pipe, which Python 3.",
        ),
        (
            "import celery.worker.request; del celery.worker.request.Request.on_timeout\n"
            "import sys; sys.argv = 'celery --broker waxwing://127.0.0.1:1 worker --pool solo'.split()\n"
            "import waxwing_mq.kombu, celery.__main__; celery.__main__.main()",
            "needs celery.worker.request.Request.on_timeout, which Celery 5.",
        ),
    ],
    ids=["asyncio", "celery"],
)
def test_a_missing_part_is_named(source: str, message: str) -> None:
    ended = subprocess.run(program(source), capture_output=True, text=True, check=False)
    assert ended.returncode != 0
    assert message in ended.stderr


def test_a_missing_attribute_of_a_tls_connection_is_named() -> None:
    with pytest.raises(ImportError, match=r"needs .*\._sslobj, which Python 3\."):
        verified_chain(object())


def test_a_worker_whose_consumer_has_no_buckets_ends_at_its_start(waxwing_broker: Broker) -> None:
    # Celery itself needs the attribute until its consumer has started. The first handler of the signal removes it.
    source = (
        "import celery.signals\n"
        "celery.signals.worker_ready.connect(lambda sender, **_: delattr(sender, 'task_buckets'), weak=False)\n"
        "import sys; sys.argv = 'celery --broker waxwing:///buckets worker --pool solo'.split()\n"
        "import waxwing_mq.kombu, celery.__main__; celery.__main__.main()"
    )

    ended = subprocess.run(program(source), capture_output=True, text=True, check=False, timeout=PATIENCE)
    assert ended.returncode != 0
    assert "Consumer.task_buckets, which Celery 5." in ended.stderr

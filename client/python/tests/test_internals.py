"""A release of Python or Celery that lacks a private part ends the program at its start, with the part's name."""

import subprocess

import pytest
from support import program


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (
            "import asyncio.selector_events as events; del events.BaseSelectorEventLoop._read_from_self\n"
            "import waxwing_mq",
            "needs asyncio.selector_events.BaseSelectorEventLoop._read_from_self, which Python 3.",
        ),
        (
            "import celery.worker.request; del celery.worker.request.Request.on_timeout\n"
            "import sys; sys.argv = 'celery --broker waxwing://127.0.0.1:1 worker --pool solo'.split()\n"
            "import waxwing_mq.kombu, celery.__main__; celery.__main__.main()",
            "needs celery.worker.request.Request.on_timeout, which Celery 5.",
        ),
    ],
    ids=["python", "celery"],
)
def test_a_missing_part_is_named(source: str, message: str) -> None:
    ended = subprocess.run(program(source), capture_output=True, text=True, check=False)
    assert ended.returncode != 0
    assert message in ended.stderr

"""The worker of the project's README, and examples/python."""

import os
import re
import subprocess
import sys
from pathlib import Path

from support import PATIENCE, fill, line, program, running, settled

from waxwing_mq import Client

ROOT = Path(__file__).parents[3]


def test_the_worker_of_the_readme(waxwing: Client, name: str) -> None:
    (source,) = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    fill(waxwing, name, 1)
    with running(*program(source.replace('consume("billing"', f'consume("{name}"'))) as worker:
        assert line(worker) == f"billing 0 for {waxwing.connect().identity}"
        worker.terminate()
        assert (worker.communicate(timeout=PATIENCE), worker.returncode) == (("", ""), 0)
    settled(waxwing, name)


def test_the_service_keeps_a_binary_body_and_finishes_a_slow_handler(waxwing: Client, name: str) -> None:
    service, data = ROOT / "examples/python/service.py", b"\xff\x00\xfe\n"
    fill(waxwing, name, 0, ack_wait=2)
    assert subprocess.check_output([sys.executable, service, "publish", name], input=data, timeout=PATIENCE) == data
    slow, count = re.subn("# Do your own work.*", "import time; time.sleep(4)", service.read_text())
    assert count == 1
    with running(*program(slow), "consume", name, errors="surrogateescape") as consumer:
        settled(waxwing, name)
        consumer.terminate()
        output, errors = consumer.communicate(timeout=PATIENCE)
    assert (os.fsencode(output), errors, consumer.returncode) == (data, "", 0)

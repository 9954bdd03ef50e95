"""The fixtures, as an application's tests use them."""

import subprocess
import sys
from pathlib import Path

from support import PATIENCE

APPLICATION = """
import pytest, waxwing_mq

client = waxwing_mq.Client()

def test_shared_before(waxwing):
    client.publish("orders", "shared")

@pytest.mark.parametrize("then_close", [False, True, False])
def test_isolated(waxwing_isolated, then_close):
    assert list(waxwing_isolated.list_topics()) == []
    assert not client.publish("orders", "one", idempotency_key="1").duplicate
    assert waxwing_isolated.describe_topic("orders").records == 1
    if then_close:
        client.close()

def test_shared_after(waxwing):
    assert client.publish("orders", "shared").offset == 1
    assert waxwing_mq.Client().describe_topic("orders").records == 2
"""


def test_isolated_tests_share_nothing_even_through_the_client_of_a_module(tmp_path: Path) -> None:
    (tmp_path / "test_application.py").write_text(APPLICATION)
    command = [sys.executable, "-m", "pytest"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=2 * PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr

"""Runs the tests of workers with the older releases of Celery that the extra allows."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support import PATIENCE

# These tests meet what differs between the releases: the event loop, the pools, and the way of an outcome.
SELECTION = "TestWithOneWorker or outage or solo or warm_shutdown or killed_worker or closed"


@pytest.mark.timeout(20 * PATIENCE)
@pytest.mark.parametrize(("celery", "kombu"), [("5.5.3", "5.5.4"), ("5.6.3", "5.6.2")])
def test_an_older_celery_works(celery: str, kombu: str, tmp_path: Path) -> None:
    install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", f"--target={tmp_path}"]
    subprocess.run([*install, f"celery=={celery}", f"kombu=={kombu}"], check=True)

    tests = Path(__file__).parents[1] / "test_celery.py"
    env = os.environ | {"PYTHONPATH": str(tmp_path)}
    subprocess.run([sys.executable, "-m", "pytest", tests, "-k", SELECTION], env=env, check=True)

"""Runs kombu's integration tests for all transports, unchanged. The reference lists those that must fail."""

import inspect
import re
import socket
import subprocess
import sys
import tarfile
import traceback
import uuid
from collections.abc import Callable
from importlib import metadata, util
from pathlib import Path

import pytest
from kombu.connection import Connection
from support import PATIENCE

import waxwing_mq.kombu  # noqa: F401  It registers the scheme.
from waxwing_mq.testing import Broker

ATTEMPTS = 6  # The tests wait for only one second, so kombu itself tries them this often.


def load_tests() -> dict[str, Callable[..., None]]:
    """Returns the tests by CLASS.METHOD. The source package is downloaded once, into the virtual environment."""
    package = f"kombu-{metadata.version('kombu')}"
    archive = Path(sys.prefix) / f"{package}.tar.gz"
    if not archive.exists():
        download = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest", sys.prefix]
        subprocess.run([*download, "--requirement", Path(__file__).with_name("kombu-source.txt")], check=True)

    common = Path(sys.prefix) / "kombu_common.py"
    with tarfile.open(archive) as files:
        source = files.extractfile(f"{package}/t/integration/common.py")
        assert source
        common.write_bytes(source.read())

    spec = util.spec_from_file_location(common.stem, common)
    module = util.module_from_spec(spec)
    spec.loader.exec_module(module)

    return {
        f"{name}.{method}": getattr(suite(), method)
        for name, suite in vars(module).items()
        if inspect.isclass(suite)
        for method in dir(suite)
        if method.startswith("test_")
    }


TESTS = load_tests()

REFERENCE = Path(__file__).parents[4] / "docs/reference/celery.md"

# A row of the reference's table has a test, and a part of the traceback with which it fails.
FAILURES = dict(re.findall(r"^\| `(\w+\.test_\w+)` \| `(.+?)` \|", REFERENCE.read_text(), re.MULTILINE))


def run_once(test: Callable[..., None], broker: Broker) -> None:
    """Gives a test the one fixture that it asks for, in a new namespace."""
    namespace = f"n{uuid.uuid4().hex[:12]}"
    with socket.socket() as deaf:  # While it is bound and does not listen, its port refuses connections.
        deaf.bind(("127.0.0.1", 0))
        dead = f"waxwing://127.0.0.1:{deaf.getsockname()[1]}/{namespace}"
        live = f"waxwing://{broker.nodes[0]['client']}/{namespace}"
        urls = {"connection": live, "invalid_connection": dead, "failover_connection": f"{dead};{live}"}

        (fixture,) = inspect.signature(test).parameters
        timeout = 0.5 if fixture == "invalid_connection" else PATIENCE
        with Connection(urls[fixture], connect_timeout=timeout) as connection:
            test(connection)


@pytest.mark.parametrize("name", sorted(TESTS.keys() - FAILURES.keys()))
def test_passes(name: str, waxwing_broker: Broker) -> None:
    for _ in range(ATTEMPTS - 1):
        try:
            return run_once(TESTS[name], waxwing_broker)
        except (Exception, pytest.fail.Exception) as error:
            print(f"trying again after {error!r}")

    run_once(TESTS[name], waxwing_broker)


@pytest.mark.parametrize("name", FAILURES)
def test_fails_as_the_reference_says(name: str, waxwing_broker: Broker) -> None:
    test = TESTS[name]
    with pytest.raises(Exception) as failure:
        run_once(test, waxwing_broker)

    assert FAILURES[name] in "".join(traceback.format_exception(failure.value))


def test_the_reference_counts_them() -> None:
    assert f"{len(TESTS) - len(FAILURES)} of these {len(TESTS)} tests pass" in REFERENCE.read_text()

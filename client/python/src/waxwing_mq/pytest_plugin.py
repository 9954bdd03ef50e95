"""Fixtures that pytest finds once this package is installed."""

from collections.abc import Iterator

import pytest

from . import Client
from .testing import Broker


@pytest.fixture(scope="session")
def waxwing_broker() -> Iterator[Broker]:
    """One broker for all tests. The WAXWING_ variables point to it, so a client without options uses it."""
    with Broker() as broker, pytest.MonkeyPatch.context() as patch:
        for name, value in broker.env.items():
            patch.setenv(name, value)
        yield broker


@pytest.fixture
def waxwing(waxwing_broker: Broker) -> Iterator[Client]:
    """A client of that broker."""
    with waxwing_broker.client() as client:
        yield client


@pytest.fixture
def waxwing_isolated_broker() -> Iterator[Broker]:
    """A new broker for this test alone. Clients without `servers` use it, also those that earlier tests have used."""
    with Broker() as broker, broker.as_default():
        yield broker


@pytest.fixture
def waxwing_isolated(waxwing_isolated_broker: Broker) -> Iterator[Client]:
    """A client of that broker."""
    with waxwing_isolated_broker.client() as client:
        yield client

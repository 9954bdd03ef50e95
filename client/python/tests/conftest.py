import uuid
from collections.abc import Iterator
from contextlib import closing

import pytest
from support import Proxy

from waxwing_mq.testing import Broker


@pytest.fixture
def name(waxwing_broker: Broker) -> str:
    """For a topic and a group. The broker runs, so clients need no options."""
    return f"t{uuid.uuid4().hex[:12]}"


@pytest.fixture
def proxy(waxwing_broker: Broker) -> Iterator[Proxy]:
    with closing(Proxy(waxwing_broker.nodes[0]["client"])) as proxy:
        yield proxy

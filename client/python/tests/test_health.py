"""The state of the connection, and the health check."""

import asyncio
import re
from pathlib import Path

from support import PATIENCE, Cluster, Proxy, cli, issue, until

from waxwing_mq import AsyncClient, Client
from waxwing_mq.testing import Broker


def test_the_state_follows_the_connection(proxy: Proxy) -> None:
    proxy.down = True
    with Client(servers=proxy.address, discovery=False, timeout=3600) as client:
        states = [client.state]
        assert not client.health(0.2)
        states.append(client.state)

        proxy.down = False
        assert client.health(PATIENCE)
        states.append(client.state)

        proxy.close()
        until(lambda: client.state != "connected")
        states.append(client.state)

    assert [*states, client.state] == ["idle", "connecting", "connected", "reconnecting", "closed"]
    assert "closed" in client.health().reason


def test_a_wrong_configuration_is_a_reason_and_no_exception(waxwing_broker: Broker) -> None:
    health = asyncio.run(AsyncClient(cert="missing.crt").health())
    assert not health
    assert "missing.crt" in health.reason


def test_health_needs_no_right_but_a_valid_certificate(waxwing_isolated_broker: Broker, tmp_path: Path) -> None:
    broker = waxwing_isolated_broker
    policy = (broker.dir / "dev/policy.yaml").read_text()
    only_me = re.sub("identity: .*", "identity: spiffe://dev.waxwing.local/client/me", policy)
    (tmp_path / "policy.yaml").write_text(only_me)
    cli(broker, "policy", "apply", "-f", tmp_path / "policy.yaml", "--yes")
    cli(broker, "topic", "create", "orders")

    with broker.client(**issue(broker, "nobody", tmp_path)) as client:
        assert list(client.list_topics()) == []
        assert client.health(PATIENCE)

        cli(broker, "revoke", "add", "--identity", client.connect().identity, "--yes")
        until(lambda: client.state == "refused")
        assert "revoked" in client.health(PATIENCE).reason


def test_health_is_false_without_a_majority() -> None:
    with Cluster() as cluster:
        leader = cluster.leader()
        first, second = (node["id"] for node in cluster.nodes if node["id"] != leader)

        with cluster.client(servers=cluster.node(leader)["client"], timeout=3600) as client:
            assert client.health(PATIENCE)
            with cluster.killed(first, second):
                assert not client.health()  # The leader still answers pings and local reads.
            assert client.health(PATIENCE)

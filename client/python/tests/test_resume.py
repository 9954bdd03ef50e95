"""Which clients resume a TLS session. Each count is the broker's."""

import re
import ssl
import time
import urllib.request
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support import Cluster, cli, issue, output_of, until

import waxwing_mq as mq
from waxwing_mq import _tls
from waxwing_mq._config import resolve
from waxwing_mq.testing import Broker


def resumes(broker: Broker, options: mq.Options) -> bool:
    """Connects a new client, and returns what WELCOME says."""
    with broker.client(**options) as client:
        return client.connect().resumed


def resumed_at(broker: Broker) -> int:
    context = ssl.create_default_context(cafile=broker.env["WAXWING_CA"])
    context.load_cert_chain(broker.env["WAXWING_CERT"], broker.env["WAXWING_KEY"])
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(f"https://{broker.nodes[0]['https']}/metrics") as page:
        counts = re.findall(r'^waxwing_handshakes_total{kind="resumed"} (\d+)', page.read().decode(), re.MULTILINE)
    return sum(map(int, counts))


def test_new_clients_resume_until_they_are_revoked(tmp_path: Path) -> None:
    with Broker() as broker:
        own = issue(broker, "orders", tmp_path)
        for _ in range(20):
            with broker.client(**own) as client:
                client.publish("orders", "")
        assert resumed_at(broker) == 19

        cli(broker, "revoke", "add", "--identity", "spiffe://dev.waxwing.local/client/orders")
        with pytest.raises(mq.RefusedError, match="revoked"):
            resumes(broker, own)


def test_only_equal_clients_share_sessions(waxwing_broker: Broker, tmp_path: Path) -> None:
    own = issue(waxwing_broker, "orders", tmp_path / "first")
    renewed = issue(waxwing_broker, "orders", tmp_path / "second")
    cli(waxwing_broker, "pki", "init", tmp_path / "pki", "--trust-domain", "dev.waxwing.local")
    roots = Path(waxwing_broker.env["WAXWING_CA"]).read_text()
    other_roots = (tmp_path / "pki/roots.crt").read_text()
    assert not resumes(waxwing_broker, own)

    accepted: list[mq.Options] = [renewed, {"ca": roots + other_roots}, {"server_name": "localhost"}]
    for change in accepted:
        assert not resumes(waxwing_broker, own | change), change

    refused: list[tuple[mq.Options, type[Exception]]] = [
        ({"key": renewed["key"]}, mq.ConfigError),
        ({"ca": other_roots}, mq.RefusedError),
        ({"server_name": "other.example"}, mq.RefusedError),
        ({"server_name": "cn:*dev"}, mq.RefusedError),
        ({"server_trust_domain": "other.example"}, mq.RefusedError),
    ]
    for change, error in refused * 2:  # A refused connection must leave no ticket for the second attempt.
        with pytest.raises(error):
            resumes(waxwing_broker, own | change)

    assert resumes(waxwing_broker, own)


def test_a_session_ends_with_the_certificate_of_the_broker(
    waxwing_broker: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = issue(waxwing_broker, "orders", tmp_path)
    assert [resumes(waxwing_broker, own) for _ in range(2)] == [False, True]

    # Only this module sees the later time, so the full handshake succeeds.
    monkeypatch.setattr(_tls, "time", SimpleNamespace(time=lambda: time.time() + 400 * 86400))
    assert not resumes(waxwing_broker, own)


def test_the_sessions_are_bounded(waxwing_broker: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = issue(waxwing_broker, "orders", tmp_path)
    monkeypatch.setattr(_tls, "_SESSION_NAMES_MAX", 1)
    for name in "localhost", "127.0.0.1", "localhost", "127.0.0.1":
        assert not resumes(waxwing_broker, own | {"server_name": name})
    assert resumes(waxwing_broker, own)

    for i in range(64):
        _tls.Credentials(resolve(own | {"server_trust_domain": f"domain{i}"}))
    assert not resumes(waxwing_broker, own)


def test_a_forked_child_has_sessions_of_its_own(waxwing_broker: Broker) -> None:
    source = """
        import os, sys, warnings, waxwing_mq
        warnings.filterwarnings("ignore", ".*multi-threaded")

        def connect(who):
            with waxwing_mq.Client() as client:
                print(who, client.connect().resumed, flush=True)

        connect("parent")
        if os.fork() == 0:
            connect("child")
            connect("child")
            sys.exit()
        os.wait()
        connect("parent")
    """
    assert output_of(source) == ["parent False", "child False", "child True", "parent True"]


def test_clients_resume_on_the_next_node() -> None:
    with closing(Cluster()) as cluster:

        def is_resumed_at(node: dict[str, Any]) -> bool:
            return resumes(cluster, {"servers": node["client"], "discovery": False})

        # A new cluster needs a moment to share its ticket keys.
        until(lambda: all(is_resumed_at(node) for node in cluster.nodes * 2))

        with cluster.client() as client:
            before = client.connect()
            with cluster.killed(before.node):
                until(lambda: client.connect().node != before.node)
                assert client.connect().resumed

                # A new client tries the dead node first.
                servers = [cluster.node(before.node)["client"], cluster.node(client.connect().node)["client"]]
                assert resumes(cluster, {"servers": servers})

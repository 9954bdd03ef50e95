import base64
import json
import re
import shutil
import socket
import ssl
import subprocess
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgpack
import pytest
from support import PATIENCE, Proxy, background, cli, deny, issue, until

import waxwing_mq as mq
from waxwing_mq import Client
from waxwing_mq._config import resolve
from waxwing_mq.errors import Failure
from waxwing_mq.testing import Broker


def test_arguments_win_over_variables_and_those_over_contexts(
    waxwing_broker: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable in waxwing_broker.env:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("WAXWING_CONFIG_DIR", str(tmp_path))
    client = Client()
    with pytest.raises(mq.ConfigError, match="WAXWING_SERVER"):
        client.connect()
    other = {"servers": ["a", "[::1]:1", "::2"], "cert": "c", "key": "k", "ca": "r"}
    contexts = {"version": 1, "current": "dev", "contexts": {"dev": waxwing_broker.options, "other": other}}
    (tmp_path / "contexts.json").write_text(json.dumps(contexts))
    with client:
        client.connect()
    monkeypatch.setenv("WAXWING_CONTEXT", "other")
    monkeypatch.setenv("WAXWING_CERT", "variable")
    monkeypatch.setenv("WAXWING_KEY", "variable")
    config = resolve({"key": "argument"})
    assert config.servers == [("a", 7420), ("::1", 1), ("::2", 7420)]
    assert (config.ca, config.cert, config.key) == (str(tmp_path / "r"), "variable", "argument")
    with pytest.raises(mq.ConfigError, match="context ls"):
        resolve({"context": "missing"})


def test_a_named_context_wins_over_variables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    named = {
        "files": {"servers": ["dev"], "cert": "/c", "key": "/k"},
        "keyless": {"servers": ["dev"], "cert": "/c"},
        "agent": {"servers": ["dev"], "workload_api": "unix:///agent"},
    }
    (tmp_path / "contexts.json").write_text(json.dumps({"version": 1, "contexts": named}))
    monkeypatch.setenv("WAXWING_CONFIG_DIR", str(tmp_path))
    for variable in ("SERVER", "CERT", "KEY", "CA"):
        monkeypatch.setenv(f"WAXWING_{variable}", "prod")

    config = resolve({"context": "files"})
    assert (config.servers, config.cert, config.key, config.ca) == ([("dev", 7420)], "/c", "/k", "prod")
    with pytest.raises(mq.ConfigError, match="no key"):
        resolve({"context": "keyless"})
    with pytest.raises(mq.ConfigError, match="Workload API"):
        resolve({"context": "agent"})
    assert not caplog.text

    monkeypatch.setenv("WAXWING_CONTEXT", "files")
    assert resolve({}).servers == [("prod", 7420)]
    assert "WAXWING_SERVER names prod" in caplog.text


@pytest.mark.parametrize("name", ["context", "servers", "cert", "key", "ca"])
def test_an_empty_target_is_an_error(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    options: Any = {name: ""}
    with pytest.raises(mq.ConfigError, match=f"{name} is empty"):
        resolve(options)

    variable = "WAXWING_SERVER" if name == "servers" else f"WAXWING_{name.upper()}"
    monkeypatch.delenv("WAXWING_SERVER", raising=False)
    monkeypatch.setenv(variable, "")
    with pytest.raises(mq.ConfigError, match=f"{variable} is empty"):
        resolve({})


def test_certificates_may_be_text_and_sessions_resume(waxwing_broker: Broker, proxy: Proxy) -> None:
    cert, key, ca = (Path(waxwing_broker.env[f"WAXWING_{part}"]) for part in ("CERT", "KEY", "CA"))
    with Client(
        servers=proxy.address, discovery=False, cert=cert.read_text(), key=key.read_bytes(), ca=ca.read_text()
    ) as client:
        for _ in range(2):
            before = client.connect()
            proxy.cut()
            until(lambda: client.connect() is not before)  # noqa: B023
            assert client.connect().resumed


def test_pem_may_have_a_byte_order_mark_and_lack_a_line_end(waxwing_broker: Broker) -> None:
    cert, key, ca = (Path(waxwing_broker.env[f"WAXWING_{part}"]).read_text() for part in ("CERT", "KEY", "CA"))
    with Client(cert=cert.rstrip() + ca, key="\ufeff" + key, ca=ca.rstrip() + ca) as client:
        assert client.connect().identity.startswith("spiffe://")


def test_each_step_of_connecting_fails_with_advice(waxwing_broker: Broker, tmp_path: Path) -> None:
    cli(waxwing_broker, "pki", "init", tmp_path / "pki", "--trust-domain", "dev.waxwing.local")
    stranger = issue(waxwing_broker, "stranger", tmp_path, pki=tmp_path / "pki")
    public = Path(shutil.copy(waxwing_broker.env["WAXWING_KEY"], tmp_path / "public.key"))
    public.chmod(0o644)
    cases: list[tuple[mq.Options, type[Exception], str]] = [
        ({"cert": "missing.crt"}, mq.ConfigError, "missing.crt"),
        ({"key": stranger["key"]}, mq.ConfigError, "waxwing doctor"),
        ({"key": public}, mq.ConfigError, "chmod 600"),
        ({"servers": "nowhere.invalid", "timeout": 1}, mq.UnavailableError, "timed out"),
        ({"servers": "127.0.0.1:1", "timeout": 2}, mq.UnavailableError, "127.0.0.1:1"),
        ({"ca": tmp_path / "roots.crt"}, mq.RefusedError, "certificate verify failed"),
        ({"server_name": "other.example"}, mq.RefusedError, "mismatch"),
        ({"server_name": "cn:*dev"}, mq.RefusedError, "check server_name"),
        ({"server_trust_domain": "other.example"}, mq.RefusedError, "server_trust_domain"),
        (stranger, mq.RefusedError, "waxwing doctor"),
        (issue(waxwing_broker, "node", tmp_path / "n", "--role", "broker", "--dns", "n"), mq.RefusedError, "identity"),
    ]
    for options, error, text in cases:
        with Client(**options) as client, pytest.raises(error, match=text):
            client.publish("any", "")
    with Client(key=public, key_mode="any") as client:
        client.connect()


def test_the_new_key_of_an_interrupted_renewal_is_used(waxwing_broker: Broker, tmp_path: Path) -> None:
    files = issue(waxwing_broker, "halfway", tmp_path)
    (tmp_path / "halfway.key").rename(tmp_path / "halfway.key.new")
    shutil.copy(waxwing_broker.env["WAXWING_KEY"], tmp_path / "halfway.key")
    with Client(**files) as client:
        assert client.connect().identity.endswith("/halfway")


def test_a_subscription_outlives_a_certificate_that_is_renewed_late(
    waxwing: Client, waxwing_broker: Broker, name: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    files, pki = issue(waxwing_broker, name, tmp_path), waxwing_broker.dir / "dev/pki"
    with Client(**files) as client, client.subscribe(name) as subscription:
        cli(waxwing_broker, "cert", "renew", tmp_path / f"{name}.crt", "--pki", pki, "--ttl", "3s")
        until(lambda: "cannot connect" in caplog.text)
        assert "expired" in caplog.text
        waxwing.publish(name, "meanwhile")
        issue(waxwing_broker, name, tmp_path, "--force")
        assert subscription.next(PATIENCE).text() == "meanwhile"


def test_a_denied_call_says_what_to_do(waxwing_broker: Broker, name: str) -> None:
    deny(waxwing_broker, "publish", name)
    with Client() as client, pytest.raises(mq.DeniedError, match="policy explain"):
        client.publish(name, "")


class Script:
    """A server that answers as a broker of today cannot: with news of a later version, or as a replaced cluster."""

    def __init__(
        self, broker: Broker, answer: Callable[[int, int], list[list[object]]], cert: Path | None = None
    ) -> None:
        cert = cert or next(p for p in (broker.dir / "dev/pki").glob("*.crt") if p.stem not in ("ca", "me", "roots"))
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(cert, cert.with_suffix(".key"))
        self.tls.set_alpn_protocols(["waxwing/1"])
        self.answer = answer
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        with suppress(OSError):
            while True:
                with self.tls.wrap_socket(self.listener.accept()[0], True) as peer, peer.makefile("rb") as frames:
                    while size := int.from_bytes(frames.read(4)):
                        for frame in self.answer(*msgpack.unpackb(frames.read(size))[:2]):
                            peer.sendall(len(body := msgpack.packb(frame)).to_bytes(4) + body)


def welcome(cluster: str, fences: list[object]) -> list[object]:
    limits = [1 << 20] * 7
    return [2, 1, 1, "n", cluster, "", "", "me", False, 0, 1, limits, ["plain"], "", "", [0, 0], "", fences, "new"]


def test_a_later_broker_may_add_fields_kinds_events_and_codes(waxwing_broker: Broker) -> None:
    retries = [True, False, True]

    def answer(kind: int, number: int) -> list[list[object]]:
        if kind == 1:
            return [welcome("c", []), [250, 0, "news"], [5, 0, 99, 1, "", 0, 0, 0, "", False, "new"]]
        if kind == 24 and retries:
            return [[4, number, 999, 0, "from the future", "", "", 0, 0, 0, 0, retries.pop(), [], "new"]]
        if kind == 24:
            record = msgpack.packb([None, None, b"body", None, None, "new"])
            run = ["t", 0, 1, 1, 0, 1, 0, 0, "p", bytes(32), 1, [], record, "new"]
            records = [30, 0, 2, 9, 1, [run], [["t", 0, 1, 1, 1, "new"]], "new"]
            return [[25, number, 1, [["t", 0, 1, 0, 0, "new"]], "new"], records]
        return []

    script = Script(waxwing_broker, answer)
    with script.listener, Client(servers=script.address) as client:
        with pytest.raises(mq.RejectedError, match="from the future"):
            client.subscribe("t")
        assert len(retries) == 1
        message = client.subscribe("t").next(PATIENCE)
        assert (message.body, message.event_time) == (b"body", None)


def test_a_replaced_cluster_gets_its_fence_and_nothing_else(waxwing_broker: Broker) -> None:
    kinds = []

    def answer(kind: int, number: int) -> list[list[object]]:
        kinds.append(kind)
        if kinds == [1]:
            return [welcome("new", [["old", "new", 1, b"", b""]])]
        if kind == 33 and len(kinds) == 2:
            return [[5, 0, 2, 0, "", 0, 0, 27, "the node stops", True]]
        return [welcome("old", []) if kind == 1 else [8, number, 0]]

    script = Script(waxwing_broker, answer)
    with script.listener, Client(servers=script.address) as client:
        call = background(lambda: client.describe_topic("t"))
        until(lambda: len(kinds) >= 6)
    assert kinds[:6] == [1, 33, 1, 149, 1, 149] and isinstance(call.exception(PATIENCE), mq.ClosedError)


@pytest.mark.parametrize(
    "names",
    [
        "URI:spiffe://dev.waxwing.local/broker/n1",
        "URI:spiffe://dev.waxwing.local/client/n1",
        "URI:spiffe://dev.waxwing.local/broker/n1/x",
        "URI:spiffe://dev.waxwing.local.example/broker/n1",
        "URI:SPIFFE://dev.waxwing.local/client/n1",
        "URI:spiffe://dev.waxwing.local/broker/n1,URI:spiffe://dev.waxwing.local/client/n1",
    ],
)
def test_only_a_broker_of_the_trust_domain_gets_a_frame(waxwing_broker: Broker, tmp_path: Path, names: str) -> None:
    if not shutil.which("openssl"):
        pytest.skip("the program openssl is missing")
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=n1 -keyout n1.key -out n1.crt -addext"
    subprocess.run([*command.split(), f"subjectAltName=IP:127.0.0.1,{names}"], cwd=tmp_path, check=True)
    script = Script(waxwing_broker, lambda *_: [welcome("c", [])], tmp_path / "n1.crt")
    with script.listener, Client(servers=script.address, ca=tmp_path / "n1.crt") as client:
        if names.endswith("waxwing.local/broker/n1"):
            client.connect()
        else:
            with pytest.raises(mq.RefusedError, match=r"not spiffe://dev\.waxwing\.local/broker/NODE"):
                client.connect()


def test_complete_arguments_take_nothing_from_other_brokers(
    waxwing_broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WAXWING_SERVER_NAME", "production.example")
    monkeypatch.setenv("WAXWING_CONTEXT", "production")
    with waxwing_broker.client() as client:
        client.connect()


@pytest.mark.parametrize("variable", ["WAXWING_CERT", "WAXWING_KEY", "WAXWING_CA"])
def test_a_secret_stays_out_of_errors(waxwing_broker: Broker, monkeypatch: pytest.MonkeyPatch, variable: str) -> None:
    key = Path(waxwing_broker.env["WAXWING_KEY"]).read_text()
    for secret in (base64.b64encode(key.encode()).decode(), key.replace("\n", "\\n"), "wxt1_" + "marked_" * 12):
        monkeypatch.setenv(variable, secret)
        with pytest.raises(mq.ConfigError) as error:
            Client().connect()
        assert secret[60:80] not in "".join(traceback.format_exception(error.value))


def test_a_renewal_that_could_not_be_read_is_tried_again(
    waxwing_broker: Broker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def no_descriptors(_: object) -> bytes:
        raise OSError("too many open files")

    with Client(**issue(waxwing_broker, "busy", tmp_path)) as client:
        before = client.connect()
        with monkeypatch.context() as patch:
            patch.setattr("waxwing_mq._tls._read", no_descriptors)
            issue(waxwing_broker, "busy", tmp_path, "--force")
            until(lambda: "too many open files" in caplog.text)
        until(lambda: client.connect() is not before)


def test_a_wrong_value_of_discovery_is_refused(waxwing_broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WAXWING_DISCOVERY", "no")
    with pytest.raises(mq.ConfigError, match="on or off"):
        resolve({})
    with pytest.raises(ValueError, match="True or False"):
        Client(discovery="off")  # type: ignore[arg-type]
    assert not resolve({"discovery": False}).discovery


def test_every_code_of_the_reference_has_its_name() -> None:
    page = (Path(__file__).parents[3] / "docs/reference/errors.md").read_text()
    codes = re.findall(r"^## (\d+) (\w+)$", page, re.MULTILINE)
    assert codes and [(number, Failure(int(number), "").code) for number, _ in codes] == codes

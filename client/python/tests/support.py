"""What the tests share: waiting, workers in the background, a network that fails, and a cluster that does."""

import json
import os
import signal
import socket
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

from waxwing_mq import Client, Consumer, Job, NoRespondersError, Options
from waxwing_mq.testing import Broker

T = TypeVar("T")
PATIENCE = 60


def until(condition: Callable[[], object], seconds: float = PATIENCE) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.02)


def listens(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.rpartition(":")[2]))) == 0


def background[T](work: Callable[[], T]) -> Future[T]:
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def bodies(client: Client, topic: str) -> list[str]:
    return [message.text() for message in client.subscribe(topic, start="earliest", stop_at_end=True)]


def numbers(count: int) -> list[str]:
    return [str(i) for i in range(count)]


def fill(client: Client, name: str, count: int, **settings: Any) -> None:
    """Creates a topic with numbers, and a group of the same name."""
    client.create_topic(name)
    client.create_group(name, name, **settings)
    with client.publish_set() as records:
        for body in numbers(count):
            records.add(name, body)


def fetch_all(consumer: Consumer, count: int) -> list[Job]:
    """Fetches until it has `count` jobs, and sorts them by offset."""
    jobs: list[Job] = []
    while len(jobs) < count:
        batch = consumer.fetch(count - len(jobs), PATIENCE)
        assert batch, f"only {len(jobs)} of {count} jobs have come"
        jobs += batch
    return sorted(jobs, key=lambda job: job.offset)


def settled(client: Client, group: str) -> None:
    until(lambda: client.describe_group(group).pending == 0)


def responds(client: Client, topic: str) -> bool:
    with suppress(NoRespondersError):
        client.request(topic, "")
        return True
    return False


def cli(broker: Broker, *arguments: str | Path) -> str:
    done = subprocess.run([broker.binary, *arguments], env=os.environ | broker.env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def deny(broker: Broker, verb: str, topic: str) -> None:
    """Applies the policy of 'waxwing dev' without one right."""
    policy = (broker.dir / "dev/policy.yaml").read_text()
    rule = f"    deny:\n      - verbs: [{verb}]\n        topics: [{topic}]\n    allow:\n"
    (broker.dir / "denying.yaml").write_text(policy.replace("    allow:\n", rule))
    cli(broker, "policy", "apply", "-f", broker.dir / "denying.yaml", "--yes")


@contextmanager
def full_quota(broker: Broker, topic: str) -> Iterator[None]:
    """Gives a topic a storage quota of 1 KiB, which it must have filled already."""
    with broker.client() as client:
        assert client.describe_topic(topic).bytes > 1024, "the topic would not fill the quota"

    policy = broker.dir / "dev/policy.yaml"
    limiting = broker.dir / "limiting.yaml"
    limiting.write_text(policy.read_text() + f"\nquotas:\n  - {{topics: {topic}, storage: 1KiB}}\n")

    cli(broker, "policy", "apply", "-f", limiting, "--yes")
    yield
    cli(broker, "policy", "apply", "-f", policy, "--yes")


def issue(broker: Broker, name: str, folder: Path, *flags: str, pki: Path | None = None) -> Options:
    cli(broker, "cert", "issue", name, "--pki", pki or broker.dir / "dev/pki", "-o", folder, *flags)
    return Options(cert=folder / f"{name}.crt", key=folder / f"{name}.key")


@contextmanager
def running(*command: str | Path, **options: Any) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, start_new_session=True, **options
    ) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def program(source: str) -> list[str]:
    return [sys.executable, "-c", textwrap.dedent(source)]


def output_of(source: str) -> list[str]:
    """Runs a program that must succeed, and returns the lines that it has printed."""
    with running(*program(source)) as process:
        output, errors = process.communicate(timeout=PATIENCE)

    assert process.returncode == 0, output + errors
    return output.splitlines()


def line(process: subprocess.Popen[str]) -> str:
    assert process.stdout and process.stderr
    text: str = process.stdout.readline()
    assert text, process.stderr.read()
    return text.strip()


class Proxy:
    """Forwards TCP to a broker. It can cut connections, lose the broker's answers, and refuse."""

    def __init__(self, server: str) -> None:
        self.server = server  # New connections go there.
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.down = self.mute = False
        self.accepted = 0
        self._sockets: list[socket.socket] = []
        self._forgotten: list[socket.socket] = []
        background(self._accept)

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            if self.down:
                client.close()
                continue

            try:
                broker = socket.create_connection(("127.0.0.1", int(self.server.rpartition(":")[2])))
            except ConnectionError:  # The broker has ended. A socket that stayed open would fail a later test.
                client.close()
                continue

            self._sockets += client, broker
            self.accepted += 1
            for pair in (client, broker, False), (broker, client, True):
                threading.Thread(target=self._copy, args=pair, daemon=True).start()

    def _copy(self, source: socket.socket, sink: socket.socket, answers: bool) -> None:
        with suppress(OSError), source:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if not (answers and self.mute) and source not in self._forgotten:
                    sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def forget(self) -> None:
        """Drops everything on the present connections, as a NAT does after a long silence."""
        self._forgotten = self._sockets[:]

    def cut(self) -> None:
        sockets, self._sockets = self._sockets, []
        for one in sockets:
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        self.mute = False

    def close(self) -> None:
        self.down = True
        self.cut()
        with self._listener, suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)


class Cluster(Broker):
    def __init__(self) -> None:
        self._restarted: list[subprocess.Popen[bytes]] = []
        self._reserved: dict[str, socket.socket] = {}
        super().__init__(nodes=3)

    def node(self, name: str) -> dict[str, Any]:
        return next(node for node in self.nodes if node["id"] == name)

    def leader(self) -> str:
        return str(json.loads(cli(self, "cluster", "status", "-o", "json"))["leader"])

    @contextmanager
    def frozen(self, name: str) -> Iterator[None]:
        os.kill(self.node(name)["pid"], signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.node(name)["pid"], signal.SIGCONT)

    @contextmanager
    def killed(self, *names: str) -> Iterator[None]:
        for name in names:
            os.kill(self.node(name)["pid"], signal.SIGKILL)
        try:
            self._reserve_ports(names)
            yield
        finally:
            for name in names:
                with open(self.dir / "log", "ab") as log:
                    process = subprocess.Popen([self.binary, "serve", "-c", self.dir / f"dev/{name}.yaml"], stderr=log)
                self._restarted.append(process)
                self.node(name)["pid"] = process.pid
            for name in names:
                with self.client(servers=self.node(name)["client"], timeout=PATIENCE) as client:
                    client.publish("ready", name)

    def _reserve_ports(self, names: tuple[str, ...]) -> None:
        """Waits until these nodes have stopped listening, and then keeps other programs from getting their ports.

        'waxwing dev' does that, too, but it ends when all nodes that it has started were killed.
        """
        nodes = json.loads((self.dir / "dev/nodes.json").read_text())["nodes"]
        addresses = {node[kind] for node in nodes if node["id"] in names for kind in ("client", "peer")}
        until(lambda: not any(listens(address) for address in addresses))

        # Linux gives nobody a port that is bound. The node can still listen on it, since both sockets allow reuse.
        for address in addresses - self._reserved.keys():
            holder = self._reserved[address] = socket.socket()
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", int(address.rpartition(":")[2])))

    def close(self) -> None:
        for process in self._restarted:
            process.kill()
            process.wait()
        for holder in self._reserved.values():
            holder.close()
        super().close()

"""A cluster of RabbitMQ, from the programs on the PATH. `.ci/rabbitmq` installs them."""

import os
import secrets
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from deployment import kill
from support import PATIENCE, listens, until

NODES = "n1", "n2", "n3"


class RabbitMQ:
    """Three nodes on loopback, whose files are all in one folder. Closing the stack ends them."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self._stack = stack
        self._folder = folder
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._peer_ports = {node: self._reserve_port() for node in NODES}
        self.addresses = {node: f"127.0.0.1:{self._reserve_port()}" for node in NODES}

        cookie = folder / ".erlang.cookie"
        cookie.write_text(secrets.token_hex())
        cookie.chmod(0o400)

        # The nodes find each other through epmd. Left alone, they would start one that outlives them.
        self._env = {"HOME": str(folder), "ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": str(self._reserve_port())}
        self._spawn("epmd", {})
        self._start()

    def _reserve_port(self) -> int:
        """A socket that is bound and does not listen keeps its port from others, but a server can still use it."""
        holder = self._stack.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return int(holder.getsockname()[1])

    def _spawn(self, program: str, env: dict[str, str]) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(program, env=os.environ | self._env | env, cwd=self._folder, start_new_session=True)
        self._stack.callback(kill, process)
        return process

    def _start(self) -> None:
        for node in NODES:
            self._processes[node] = self._spawn("rabbitmq-server", self._configure(node))

        for address in self.addresses.values():
            until(partial(listens, address), 5 * PATIENCE)

    def _configure(self, node: str) -> dict[str, str]:
        """Writes the configuration of a node, and returns its variables."""
        base = self._folder / node
        lines = [
            f"listeners.tcp.1 = {self.addresses[node]}",
            "distribution.listener.interface = 127.0.0.1",
            "cluster_formation.peer_discovery_backend = classic_config",
            *(f"cluster_formation.classic_config.nodes.{other} = {other}@localhost" for other in NODES),
        ]
        base.with_suffix(".conf").write_text("\n".join(lines) + "\n")

        return {
            "RUNNING_UNDER_SYSTEMD": "true",  # The start script then becomes the server, so signals reach that.
            "RABBITMQ_NODENAME": f"{node}@localhost",
            "RABBITMQ_DIST_PORT": str(self._peer_ports[node]),
            "RABBITMQ_CONFIG_FILE": f"{base}.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{base}.plugins",
            "RABBITMQ_MNESIA_BASE": str(base),
            "RABBITMQ_LOG_BASE": f"{base}.logs",
        }

    @contextmanager
    def frozen(self, node: str) -> Iterator[None]:
        self._processes[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._processes[node].send_signal(signal.SIGCONT)

    @contextmanager
    def killed(self) -> Iterator[None]:
        for process in self._processes.values():
            kill(process)
        yield
        self._start()

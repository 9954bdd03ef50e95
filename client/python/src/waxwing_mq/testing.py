"""A real broker for tests. With pytest, the fixtures of `waxwing_mq.pytest_plugin` start it."""

import json
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self, Unpack

from . import AsyncClient, Client, ConfigError, Options
from ._process import restarted_default_clients


class Broker:
    """Runs 'waxwing dev' in a temporary directory. The program is $WAXWING_BINARY, or 'waxwing' on the PATH."""

    def __init__(self, nodes: int = 1, timeout: float = 120) -> None:
        if not (binary := shutil.which(os.environ.get("WAXWING_BINARY") or "waxwing")):
            raise ConfigError("the program 'waxwing' is missing: put it on the PATH, or set WAXWING_BINARY")

        self.binary = binary
        self.dir = Path(tempfile.mkdtemp(prefix="waxwing-"))
        command = [binary, "dev", "-o", "json", "--no-context", "--listen", "127.0.0.1:0", "--nodes", str(nodes)]
        with open(self.dir / "log", "wb") as log:
            self._process = subprocess.Popen([*command, "--dir", self.dir / "dev"], stdout=subprocess.PIPE, stderr=log)

        # The broker prints one line when it is ready. readline has no timeout, so a timer ends a broker that hangs.
        watchdog = threading.Timer(timeout, self._process.terminate)
        watchdog.start()
        try:
            assert self._process.stdout
            if not (line := self._process.stdout.readline()):
                raise ConfigError(f"'waxwing dev' has not started: {(self.dir / 'log').read_text()}")
            ready = json.loads(line)
        except BaseException:
            self.close()
            raise
        finally:
            watchdog.cancel()

        self.options = Options(servers=ready["servers"], cert=ready["cert"], key=ready["key"], ca=ready["ca"])
        self.env = {f"WAXWING_{name.upper()}": ready[name] for name in ("cert", "key", "ca")}
        """The variables with which clients and the CLI reach this broker, whatever the user's context is."""
        self.env |= {"WAXWING_SERVER": ",".join(ready["servers"]), "WAXWING_CONFIG_DIR": str(self.dir)}
        self.env |= {f"WAXWING_{name}": "" for name in ("CONTEXT", "SERVER_NAME", "SERVER_TRUST_DOMAIN")}
        self.nodes: list[dict[str, Any]] = ready["nodes"]
        """The "id", "pid" and "client" address of each node."""

    def client(self, **options: Unpack[Options]) -> Client:
        return Client(**(self.options | options))

    def async_client(self, **options: Unpack[Options]) -> AsyncClient:
        return AsyncClient(**(self.options | options))

    @contextmanager
    def as_default(self) -> Iterator[None]:
        """Points the variables to this broker, and with them all clients without `servers` or `context`.

        That includes clients that were used or closed before. At the end, their workers for this broker stop.
        """
        before = {name: os.environ[name] for name in self.env if name in os.environ}
        os.environ.update(self.env)
        try:
            with restarted_default_clients():
                yield
        finally:
            for name in self.env:
                os.environ.pop(name, None)
            os.environ.update(before)

    def close(self) -> None:
        self._process.terminate()
        try:
            self._process.communicate(timeout=60)
        finally:
            self._process.kill()
            shutil.rmtree(self.dir, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

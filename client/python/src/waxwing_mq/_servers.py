"""The servers that a client knows: those of its configuration, and the members of its cluster."""

import asyncio
import random
import socket
from contextlib import suppress

from ._config import Server, parse_server
from .errors import ConfigError

_LOOKUP_SECONDS = 5


class Servers:
    def __init__(self, configured: list[Server]) -> None:
        self.configured = random.sample(configured, len(configured))
        self.cluster = ""  # The learned servers count only for the cluster with this ID.
        self._learned: list[Server] = []
        self._last_used: Server | None = None
        self._addresses: dict[Server, list[str]] = {}

    def learned(self) -> list[Server]:
        """Returns the members that are not configured, in random order, but the last one in use at the end."""
        shuffled = random.sample(self._learned, len(self._learned))
        return sorted(shuffled, key=lambda server: server == self._last_used)

    def use(self, server: Server, cluster: str) -> None:
        """Notes a new connection. The next reconnect begins with another server."""
        self._last_used = server
        if server in self.configured:
            after = self.configured.index(server) + 1
            self.configured = self.configured[after:] + self.configured[:after]

        if cluster != self.cluster:
            self.cluster = cluster
            self._learned = []

    def learn(self, addresses: list[str]) -> None:
        """Replaces the learned servers. A list without a usable address says nothing."""
        members = set()
        for address in addresses:
            with suppress(ConfigError):
                members.add(parse_server(address, default_port=""))
        if not members:
            return

        self._learned = list(members.difference(self.configured))
        for server in self._addresses.keys() - members.union(self.configured):
            del self._addresses[server]

    async def look_up(self, server: Server) -> list[str]:
        """Returns a server's addresses in random order. If the lookup fails, it returns the last known ones."""
        try:
            async with asyncio.timeout(_LOOKUP_SECONDS):
                found = await asyncio.get_running_loop().getaddrinfo(*server, type=socket.SOCK_STREAM)
            self._addresses[server] = list({str(entry[4][0]) for entry in found})
        except (OSError, ValueError) as error:
            if server not in self._addresses:
                raise ConnectionError(f"look up the name: {error!r}") from error

        addresses = self._addresses[server]
        return random.sample(addresses, len(addresses))

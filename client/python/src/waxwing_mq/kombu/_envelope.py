"""A kombu message as a record, and what the transport knows about Celery's messages."""

from __future__ import annotations

import sys
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

from kombu import compression, serialization
from kombu.utils import json

from ..records import Message
from ._table import Table

_HEADER = "kombu"

# A revocation also covers tasks that are sent soon after it, such as retries. Celery itself remembers one this long.
_REVOKED_AHEAD_SECONDS = 3 * 3600


@dataclass
class Envelope:
    """A message. Its body is that of the record, and the other fields are JSON in the record's header `kombu`."""

    body: bytes
    content_type: str | None
    content_encoding: str | None
    headers: dict[str, Any]
    properties: dict[str, Any]
    exchange: str = ""
    routing_key: str = ""
    sent: float = 0  # In Unix seconds. The time of a delayed record only says when it was due.

    @classmethod
    def of(cls, record: Message) -> Envelope | None:
        """Returns None if the record is no message of this transport."""
        try:
            fields = json.loads(record.header(_HEADER))
            envelope = cls(
                record.body or b"",
                fields["content_type"],
                fields["content_encoding"],
                dict(fields["headers"]),
                dict(fields["properties"]),
                str(fields["exchange"]),
                str(fields["routing_key"]),
                float(fields["sent"]),
            )
            envelope.ttl()  # A malformed expiration must fail here, where it stops no consumer.
            return envelope
        except Exception:  # The application's own JSON decoders may raise anything.
            return None

    def record_headers(self) -> dict[str, str]:
        return {_HEADER: json.dumps({name: value for name, value in vars(self).items() if name != "body"})}

    @property
    def priority(self) -> int:
        return self.properties.get("priority") or 0

    @property
    def is_task(self) -> bool:
        return "task" in self.headers and isinstance(self.headers.get("id"), str | int | UUID)

    @property
    def is_event(self) -> bool:
        """Whether Celery's event dispatcher has sent it. The name of its exchange is a setting, so it does not tell."""
        is_transient = self.properties.get("delivery_mode") == 1
        return is_transient and self.headers.keys() == {"hostname"} and bool(self.exchange)

    @property
    def is_reply(self) -> bool:
        """Whether it answers a control command."""
        return self.exchange.endswith(".pidbox") and "ticket" in self.headers

    @property
    def is_command(self) -> bool:
        return self.exchange.endswith(".pidbox") and not self.is_reply

    def due(self) -> datetime | None:
        """Returns the eta of a task, unless it has passed. Like a worker, it takes a time without a zone as UTC."""
        if not self.is_task or not self.headers.get("eta"):
            return None

        eta = datetime.fromisoformat(self.headers["eta"])
        eta = eta if eta.tzinfo else eta.replace(tzinfo=UTC)
        return eta if eta.timestamp() > self.sent else None

    def ttl(self) -> float | None:
        """Returns the seconds to live. An expired task must still reach a worker, which records its state."""
        milliseconds = self.properties.get("expiration")
        if milliseconds is None or self.is_task:
            return None
        return max(int(milliseconds), 1) / 1000

    def has_expired(self) -> bool:
        ttl = self.ttl()
        return ttl is not None and time.time() > self.sent + ttl

    def revocations(self) -> list[str]:
        """Returns the keys for the table of revocations, if this is a control command that revokes tasks."""
        if not self.is_command:
            return []

        body = self.body
        if "compression" in self.headers:
            body = compression.decompress(body, self.headers["compression"])

        # This process has just encoded the command, so any serializer is safe.
        command = serialization.loads(body, self.content_type, self.content_encoding, force=True)
        if command["method"] in ("revoke", "terminate"):
            return [f"id {task_id}" for task_id in _as_list(command["arguments"]["task_id"])]
        if command["method"] != "revoke_by_stamped_headers":
            return []

        stamps = command["arguments"]["headers"]
        if not isinstance(stamps, dict):  # The command line sends NAME=VALUE.
            stamps = dict(stamp.split("=")[:2] for stamp in stamps)
        return _stamp_keys(stamps)

    def mark_if_revoked(self, revocations: Table) -> None:
        """Tells the worker in this process if the task is revoked. It then discards the task, and records that."""
        worker = sys.modules.get("celery.worker.state")
        if not worker or not self.is_task or not revocations.entries:
            return

        stamps = self.headers.get("stamps")
        keys = _stamp_keys(stamps) if isinstance(stamps, dict) else []
        for key in f"id {self.headers['id']}", *keys:
            revocation = revocations.entries.get(key)
            if revocation and self.sent < revocation.time + _REVOKED_AHEAD_SECONDS:
                worker.revoked.add(self.headers["id"])


def _stamp_keys(stamps: dict[str, Any]) -> list[str]:
    return [f"stamp {json.dumps([name, value])}" for name, values in stamps.items() for value in _as_list(values)]


def _as_list(value: Any) -> list[Any]:
    if value is None:
        return []
    return list(value) if isinstance(value, list | tuple | set | frozenset) else [value]

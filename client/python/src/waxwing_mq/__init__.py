"""The Python client of the Waxwing message broker: AsyncClient for asyncio, and Client for blocking code."""

from ._async_client import AsyncClient
from ._client import Client
from ._config import Options
from ._connection import Session
from ._manage import GroupInfo, GroupSettings, TopicInfo, TopicSettings
from ._member import ConsumeOptions
from ._producer import Receipt
from ._subscription import AsyncSubscription, SubscribeOptions, Subscription
from ._worker import WorkerOptions
from .errors import (
    ClosedError,
    ConfigError,
    ConflictError,
    DeniedError,
    MissedRecordsError,
    NoRespondersError,
    NotFoundError,
    RefusedError,
    Reject,
    RejectedError,
    ResponderError,
    Retry,
    StuckError,
    UnavailableError,
    UnknownOutcomeError,
    WaxwingError,
)
from .records import Ack, Cursor, Delivery, Last, Message, Notice, Origin, Record, Reply, Request, Response, Scheduled

__all__ = [
    "Ack",
    "AsyncClient",
    "AsyncSubscription",
    "Client",
    "ClosedError",
    "ConfigError",
    "ConflictError",
    "ConsumeOptions",
    "Cursor",
    "Delivery",
    "DeniedError",
    "GroupInfo",
    "GroupSettings",
    "Last",
    "Message",
    "MissedRecordsError",
    "NoRespondersError",
    "NotFoundError",
    "Notice",
    "Options",
    "Origin",
    "Receipt",
    "Record",
    "RefusedError",
    "Reject",
    "RejectedError",
    "Reply",
    "Request",
    "ResponderError",
    "Response",
    "Retry",
    "Scheduled",
    "Session",
    "StuckError",
    "SubscribeOptions",
    "Subscription",
    "TopicInfo",
    "TopicSettings",
    "UnavailableError",
    "UnknownOutcomeError",
    "WaxwingError",
    "WorkerOptions",
]

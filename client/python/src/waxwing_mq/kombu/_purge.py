"""Empties the topics of a queue, and cancels the scheduled records that would be published to them."""

import asyncio

from .._client import Client
from .._engine import Engine
from .._manage import cancel_scheduled
from ..errors import DeniedError, NotFoundError

_CANCELS_AT_ONCE = 64


def purge(client: Client, topics: list[str], scheduled: int) -> None:
    """`scheduled` is the number of scheduled records. It changes nothing if this identity may not cancel them all."""
    ids = _scheduled_ids(client, topics, scheduled) if scheduled else []

    # This comes first, because it checks the permission `manage` and the topics' protection.
    for topic in topics:
        client.purge_topic(topic)

    engine = client._core().engine
    canceled = 0
    for first in range(0, len(ids), _CANCELS_AT_ONCE):
        canceled += engine.submit(_cancel_all(engine, ids[first : first + _CANCELS_AT_ONCE])).result()

    # The other records have become due meanwhile, perhaps after the first purge.
    if canceled < len(ids):
        for topic in topics:
            client.purge_topic(topic)


def _scheduled_ids(client: Client, topics: list[str], count: int) -> list[int]:
    own = [record.id for record in client.list_scheduled() if record.topic in topics]
    if len(own) >= count:
        return own

    try:
        return [record.id for record in client.list_scheduled(all=True) if record.topic in topics]
    except DeniedError as error:
        problem = "other identities have sent tasks with a countdown or an eta, so this queue was not purged"
        raise DeniedError(f"purge {topics[0]}: {problem}; that needs manage and admin", "denied") from error


async def _cancel_all(engine: Engine, ids: list[int]) -> int:
    """Returns how many of the records were still scheduled."""
    results = await asyncio.gather(*(cancel_scheduled(engine, id) for id in ids), return_exceptions=True)
    for result in results:
        if result and not isinstance(result, NotFoundError):
            raise result
    return results.count(None)

"""The priorities of shared queues. Each one above 0 has a topic of its own, and the queue's group ranks them.

A queue is named here by its topic, which holds priority 0 and has the same name as the group. Declaring only ever adds
priorities. So a queue may lose or lower its maximum, and its workers still get every task.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from .._client import Client
from .._log import log
from .._manage import GroupInfo, TopicInfo
from .._native import monotonic
from ..errors import ConfigError, DeniedError, NotFoundError, RejectedError
from ._settings import PRIORITY_ADVICE

PRIORITY_MAX = 10

# In the topic of a queue, two dashes always begin a hexadecimal byte. So no queue has a name with this suffix.
_SUFFIX = "--priority"
_NAME_BYTES_MAX = 255
_LEVELS_SECONDS = 10  # How long a sender trusts what it has learned about the priorities of a queue.


class _Levels(NamedTuple):
    priorities: set[int]  # Those above 0 whose topic exists and is ranked by the group.
    read_at: float


class Priorities:
    """Any number of threads may share it. At worst, two of them ask the broker the same or log the same warning."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._maxima: dict[str, int] = {}  # What this process has declared, by queue.
        self._levels: dict[str, _Levels] = {}  # By queue.
        self._warned: set[str] = set()

    def declare(self, queue: str, maximum: int, group: GroupInfo | None) -> None:
        """Creates the priorities that a queue lacks, if this identity may. Without a `group`, it may only publish."""
        if not _has_room(queue):
            raise ConfigError(f"the name of topic {queue} is too long for a queue with priorities; shorten it")
        if maximum > PRIORITY_MAX:
            limit = f"priorities above {PRIORITY_MAX} count as {PRIORITY_MAX}"
            self._warn_once(f"{queue} has the maximum priority {maximum}, but {limit}")
            maximum = PRIORITY_MAX

        # A missing permission is no error here. The send that needs the missing topic warns of it.
        if group:
            with suppress(DeniedError):
                self._create(queue, maximum, group)

        self._maxima[queue] = maximum
        self._levels.pop(queue, None)

    def _create(self, queue: str, maximum: int, group: GroupInfo) -> None:
        wanted = set(range(1, maximum + 1))
        existing = {topic.name: topic for topic in self._client.list_topics(_pattern(queue))}
        found = wanted & _priorities_among(queue, set(existing))
        for priority in found:
            require_queue(existing[_topic(queue, priority)])
        missing = wanted - found

        # The group comes first. A sender that may not see the group uses every topic that exists.
        if not wanted <= _ranked(queue, group):
            self._rank(queue, group)
        elif missing:
            # A new topic deletes finished tasks only if the group is attached to it. That takes the permission of an
            # identity that has named the pattern, and the earlier ones may have lost theirs.
            with suppress(DeniedError):
                self._client.alter_group(group.name, group.topics)

        for priority in sorted(missing):
            self._client.create_topic(_topic(queue, priority), queue=True, exist_ok=True)

    def _rank(self, queue: str, group: GroupInfo) -> None:
        """Ranks all priorities, whatever the maximum is. So two programs that do it at once cannot undo each other."""
        pattern = _pattern(queue)
        topics = group.topics if pattern in group.topics else [*group.topics, pattern]
        ranks = [_topic(queue, priority) for priority in range(PRIORITY_MAX, 0, -1)]
        others = [rank for rank in group.settings.get("ranks", ()) if rank not in ranks]

        try:
            self._client.alter_group(group.name, topics, ranks=ranks + others)
        except RejectedError as error:
            if error.code != "unsupported":
                raise

            text = f"the priorities of {queue} need cluster version 3; upgrade the brokers and finalize the upgrade"
            raise ConfigError(f"{text}, or remove the queue's maximum ({error})", "unsupported") from error

    def topic_for(self, queue: str, priority: int) -> str:
        """Returns the topic for a message with a priority above 0. The sender need not have declared the queue."""
        levels = self._usable(queue)
        maximum = self._maxima.get(queue, max(levels, default=None))

        # A refusal could come too late. A worker sends retries and callbacks, and Celery drops them if that fails.
        if maximum is None:
            self._warn_once(f"{queue} has no maximum priority, so its tasks' priorities are ignored; {PRIORITY_ADVICE}")
            return queue

        wanted = min(priority, maximum)
        found = max((level for level in levels if level <= wanted), default=0)
        if found < wanted:
            problem = f"topic {_topic(queue, wanted)} is missing, or is not among the ranks of its group"
            self._warn_once(f"{problem}, so its tasks get priority {found}; declare it as the guide to Celery shows")
        return _topic(queue, found)

    def _usable(self, queue: str) -> set[int]:
        known = self._levels.get(queue)
        now = monotonic()
        if known and now < known.read_at + _LEVELS_SECONDS:
            return known.priorities

        # A task would stay for ever in a topic that the group does not consume.
        priorities = self._existing(queue)
        if priorities:
            try:
                priorities &= _ranked(queue, self._client.describe_group(queue))
            except NotFoundError:
                priorities = set()
            except DeniedError:
                pass  # This identity may only publish, so it must trust the topics.

        self._levels[queue] = _Levels(priorities, now)
        return priorities

    def forget(self) -> None:
        """Makes the next sends look at their queues again."""
        self._levels.clear()

    def topics(self, queue: str) -> list[str]:
        """Returns the topics that exist for priorities above 0, whether or not the group consumes them.

        Raises DeniedError if the policy hides one that the group ranks, so that no purge or deletion passes over it.
        """
        existing = self._existing(queue)
        for priority in sorted(self._possibly_hidden(queue) - existing):
            with suppress(NotFoundError):
                self._client.describe_topic(_topic(queue, priority))

        return [_topic(queue, priority) for priority in sorted(existing)]

    def _possibly_hidden(self, queue: str) -> set[int]:
        try:
            group = self._client.describe_group(queue)
        except DeniedError, NotFoundError:
            return set()
        return _ranked(queue, group) if group.incomplete else set()

    def warn_of_unreachable(self, queue: str) -> None:
        """A worker calls it at its start, because nothing else would show that some tasks never reach it."""
        group = self._client.describe_group(queue)
        ranked = _ranked(queue, group)
        existing = self._existing(queue)

        # The broker hides the topics on which an identity has no permission.
        if ranked and not existing:
            problem = f"group {queue} has priorities, but this identity sees none of their topics"
            self._warn_once(f"{problem}, so urgent tasks may never run; check its permissions on {_pattern(queue)}")

        for priority in sorted(existing - ranked):
            problem = f"topic {_topic(queue, priority)} is not among the ranks of group {queue}"
            self._warn_once(f"{problem}, so its tasks may never run; add it as the guide to Celery shows")

    def _existing(self, queue: str) -> set[int]:
        if not _has_room(queue):
            return set()

        names = {topic.name for topic in self._client.list_topics(_pattern(queue))}
        return _priorities_among(queue, names)

    def _warn_once(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            log.warning("%s", text)


def require_queue(topic: TopicInfo) -> None:
    """Refuses a plain topic, which would keep finished tasks, and whose limits would delete waiting ones."""
    if not topic.settings.get("queue"):
        remedy = f"run: waxwing topic alter {topic.name} --queue"
        raise ConfigError(f"declare queue: topic {topic.name} exists with queue=False; {remedy}", "exists")


def require_whole_number(what: str, value: object) -> None:
    """Checks a priority or a maximum."""
    if not isinstance(value, int) or value < 0:
        raise ConfigError(f"{what} is {value!r}; it must be a whole number from 0")


def priority_of(topic: str) -> int:
    """Returns the priority of the messages in one of a queue's topics."""
    _, found, number = topic.rpartition(f"{_SUFFIX}.")
    return int(number) if found and number.isdecimal() else 0


def _topic(queue: str, priority: int) -> str:
    return f"{queue}{_SUFFIX}.{priority}" if priority else queue


def _pattern(queue: str) -> str:
    return f"{queue}{_SUFFIX}.*"


def _has_room(queue: str) -> bool:
    return len(_topic(queue, PRIORITY_MAX)) <= _NAME_BYTES_MAX


def _ranked(queue: str, group: GroupInfo) -> set[int]:
    """The broker accepts a name as a rank only if the group consumes that topic."""
    return _priorities_among(queue, set(group.settings.get("ranks", ())))


def _priorities_among(queue: str, topics: set[str]) -> set[int]:
    return {priority for priority in range(1, PRIORITY_MAX + 1) if _topic(queue, priority) in topics}

"""The selector of the engine's event loop."""

import logging
import select
import selectors
from collections.abc import Mapping
from typing import Any

from ._native import original

if hasattr(select, "POLLIN"):
    _new_poll = original("select", "poll")

    class WaxwingSelector(selectors.BaseSelector):
        """Uses poll. A forked child shares an epoll instance with its parent, and could remove sockets from it.

        gevent and eventlet replace the poll behind selectors.PollSelector. asyncio passes only file descriptors.
        """

        def __init__(self) -> None:
            self._poll = _new_poll()
            self._keys: dict[Any, selectors.SelectorKey] = {}

        def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
            reading = select.POLLIN if events & selectors.EVENT_READ else 0
            writing = select.POLLOUT if events & selectors.EVENT_WRITE else 0
            self._poll.register(fileobj, reading | writing)

            key = selectors.SelectorKey(fileobj, fileobj, events, data)
            self._keys[fileobj] = key
            return key

        def unregister(self, fileobj: Any) -> selectors.SelectorKey:
            key = self._keys.pop(fileobj)
            self._poll.unregister(fileobj)
            return key

        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            """An error or a hang-up counts as both events, so that the next read or write reports it."""
            ready = []
            for descriptor, flags in self._poll.poll(None if timeout is None else max(timeout, 0) * 1000):
                reading = selectors.EVENT_READ if flags & ~select.POLLOUT else 0
                writing = selectors.EVENT_WRITE if flags & ~select.POLLIN else 0
                if key := self._keys.get(descriptor):
                    ready.append((key, (reading | writing) & key.events))
            return ready

        def get_map(self) -> Mapping[Any, selectors.SelectorKey]:
            return self._keys

        def close(self) -> None:
            self._keys.clear()

else:

    class WaxwingSelector(selectors.SelectSelector):  # type: ignore[no-redef]
        """Windows has no poll."""


# asyncio logs the selector of each new loop. A logging handler that publishes would then start clients without end.
logging.getLogger("asyncio").addFilter(lambda record: record.args != (WaxwingSelector.__name__,))

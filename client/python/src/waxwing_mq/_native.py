"""The real threads, locks and clock, whatever gevent, eventlet or freezegun have put in their place.

A program may patch before or after it imports this package, and gunicorn even patches after a fork.
"""

import _thread
import contextvars
import importlib
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Literal


def green_library() -> Literal["gevent", "eventlet"] | None:
    """Returns the library that has patched this process to run greenlets."""
    # The defaults also cover a module that another thread is still importing.
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    if is_patched and (is_patched("socket") or is_patched("threading")):
        return "gevent"

    is_patched = getattr(sys.modules.get("eventlet.patcher"), "is_monkey_patched", None)
    if is_patched and any(map(is_patched, ("socket", "thread", "select", "time", "os"))):
        return "eventlet"
    return None


def current_greenlet() -> Any:
    """Returns None unless the process is patched."""
    if "greenlet" in sys.modules and green_library():
        return sys.modules["greenlet"].getcurrent()
    return None


def original(module: str, name: str) -> Any:
    """Returns an attribute of a standard module, as it was before gevent or eventlet patched it."""
    match green_library():
        case "gevent":
            return sys.modules["gevent.monkey"].get_original(module, name)
        case "eventlet":
            return getattr(sys.modules["eventlet.patcher"].original(module), name)
    return getattr(importlib.import_module(module), name)


# freezegun replaces the clock in all modules, but does not look into a partial.
monotonic: Callable[[], float] = partial(getattr(sys.modules.get("freezegun.api"), "real_monotonic", time.monotonic))

thread_id: Callable[[], int] = original("_thread", "get_ident")

Lock = _thread.RLock
"""For state that is shared with the engine's thread. Its holder must neither wait nor call the program's code.

It is reentrant, because a signal handler or a destructor may use the client while its thread holds the lock.
Keep it in a slot: when eventlet patches, it replaces the locks that it finds in the __dict__ of any object.
"""


def start_thread(name: str, function: Callable[[], object], *, native: bool) -> None:
    """Starts a daemon thread in an empty context. In a patched process it is a greenlet, unless it must be `native`."""
    run = partial(contextvars.Context().run, function)
    if not green_library():
        threading.Thread(target=run, name=name, daemon=True).start()
    elif native:
        original("_thread", "start_new_thread")(run, ())
    else:
        _thread.start_new_thread(run, ())  # Unlike Thread.start, this does not switch to other greenlets.

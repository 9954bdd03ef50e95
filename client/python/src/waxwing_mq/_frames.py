"""Reads the stack frames of other threads safely.

Python creates the object for a frame when it is first read. In 3.11 that may start a garbage collection, during which
the other thread can leave the frame. The object then refers to freed memory, and the process may crash.
"""

import gc
import operator
import sys
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import Any

from ._native import thread_id


def innermost_frames() -> dict[int, FrameType]:
    """Returns the frame that each other thread is running, by the thread's ID."""
    frames: dict[int, FrameType] = _without_collection(sys._current_frames)
    del frames[thread_id()]  # A frame that refers to itself would keep the caller's variables alive.
    return frames


def frame_of(owner: object, attribute: str) -> FrameType | None:
    """Returns an attribute such as a coroutine's `cr_frame`, or None if there is none."""
    frame: FrameType | None = _without_collection(partial(getattr, owner, attribute, None))
    return frame


def stack_from(frame: FrameType | None) -> Iterator[FrameType]:
    """Yields a frame, and then those of its callers."""
    while frame:
        yield frame
        frame = frame_of(frame, "f_back")


def _without_collection(builtin: Callable[[], Any]) -> Any:
    # Later versions collect only between the steps of Python code.
    if sys.version_info >= (3, 12) or not gc.isenabled():
        return builtin()

    # No Python code runs between these three calls, so no other thread and no fork finds the collector turned off.
    try:
        _, result, _ = map(operator.call, (gc.disable, builtin, gc.enable))
    except BaseException:
        gc.enable()
        raise
    return result

"""The health check for readiness probes."""

from dataclasses import dataclass

from . import _wire as wire
from ._engine import Engine
from .errors import UnavailableError


@dataclass(frozen=True)
class Health:
    """The result of a health check. As a condition, it has the value of `ok`."""

    ok: bool
    reason: str = ""
    """What is wrong, for people."""

    def __bool__(self) -> bool:
        return self.ok


async def check(engine: Engine, timeout: float) -> None:
    """Raises a WaxwingError unless a majority of the nodes answers within `timeout` seconds."""
    # A linearizable read needs a majority. Everybody may list topics, and no name comes after "~", so it is cheap.
    keys = {"from": "~", "after": wire.LINEARIZABLE}
    try:
        await engine.call("health", wire.TOPIC_LIST, [keys], engine.deadline(timeout))
    except UnavailableError as error:
        if not engine.connection or error.code != "timeout":
            raise

        problem = f"{engine.connection.session.node} has not confirmed a majority in {timeout:g} s"
        raise UnavailableError(f"health: {problem}; run: waxwing cluster status", error.code) from None

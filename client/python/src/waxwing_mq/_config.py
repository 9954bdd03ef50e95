"""Settings from arguments, the environment and the contexts of the command line."""

import json
import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Any, Literal, TypedDict

from ._log import log
from ._tracing import Tracing
from ._wire import seconds
from .errors import ConfigError

Pem = str | bytes | os.PathLike[str]
"""The name of a file, or PEM text."""

Server = tuple[str, int]
"""A host and a port."""


class Options(TypedDict, total=False):
    """A missing option comes from the WAXWING_ variables, or else from the CLI's context."""

    servers: str | Sequence[str]
    cert: Pem
    key: Pem
    ca: Pem
    context: str
    """A name from `waxwing context ls`. The variables then fill in only what this context lacks."""
    server_name: str
    server_trust_domain: str
    key_mode: Literal["private", "any"]
    discovery: bool
    """Whether the client also reconnects to the nodes that its cluster names; True by default."""
    timeout: float | timedelta
    """Seconds for which a call waits and tries again; 30 by default."""
    buffer_bytes: int
    """Publishing waits while this many bytes of records are unacknowledged; 8 MiB by default."""
    compression: bool
    """Whether batches of 4 KiB or more are compressed with zstd; True by default.

    Turn it off if secrets share a partition with data that an attacker chooses (see SECURITY.md).
    """
    worker: bool
    """The client publishes for a worker that gets its records from another client; False by default.

    It may then fill a queue that its identity may consume to twice the limit, and gets `limit` beyond that.
    """
    tracer: Tracing
    """A `waxwing_mq.otel.Tracer`, which creates spans for sent records and for handlers; none by default."""


@dataclass(frozen=True)
class Config:
    servers: list[Server]
    cert: Pem
    key: Pem = field(repr=False)
    ca: Pem
    server_name: str
    trust_domain: str
    any_key_mode: bool
    discovery: bool
    timeout: float
    buffer_bytes: int
    compression: bool
    worker: bool
    tracer: Tracing | None


_SECRET_MIN = 12  # No key, token or passphrase has fewer characters.
_CREDENTIALS = {"cert", "key", "workload_api"}  # Together they say who the client is.
_TARGET_OPTIONS = "context", "servers", "cert", "key", "ca"
_TARGET_VARIABLES = [f"WAXWING_{name}" for name in ("CONFIG_DIR", "SERVER", "CERT", "KEY", "CA", "WORKLOAD_API")]
_SECONDS = "timeout", "grace", "time_limit"


def checked(options: Mapping[str, Any], known: Any) -> dict[str, Any]:
    """Checks keyword arguments against their TypedDict, which Python does not. None means "not given"."""
    if unknown := options.keys() - known.__optional_keys__:
        names = ", ".join(sorted(known.__optional_keys__))
        raise TypeError(f"unknown option {', '.join(sorted(unknown))}; there are: {names}")

    given = {name: value for name, value in options.items() if value is not None}
    for name, value in given.items():
        if name in _SECONDS:
            given[name] = seconds(name, value, zero=name == "grace")
        elif name in ("buffer_bytes", "concurrency", "window") and (not isinstance(value, int) or value < 1):
            raise ValueError(f"{name} is {value!r}; it must be a whole number from 1")
        elif name in ("compression", "discovery", "worker") and not isinstance(value, bool):
            raise ValueError(f"{name} is {value!r}; it must be True or False")
        elif name == "tracer" and not isinstance(value, Tracing):
            raise TypeError(f"tracer is {value!r}; it must be a waxwing_mq.otel.Tracer")
    return given


def _may_be_secret(value: Pem) -> bool:
    """A secret that is not PEM text would be taken for a file name, and the error about that file would reveal it."""
    if isinstance(value, bytes) or (isinstance(value, str) and "-----BEGIN" in value):
        return False

    folder, name = os.path.split(value)
    unknown = name if os.path.isdir(folder) else str(value)
    return len(unknown) >= _SECRET_MIN and not os.path.exists(value) and not name.endswith((".key", ".pem", ".crt"))


def resolve(options: Options) -> Config:
    """Fills in missing options from the environment and the context, and checks the result."""
    _check_not_empty(options, _TARGET_OPTIONS)

    # Complete arguments are not mixed with settings that were meant for other brokers.
    complete = all(options.get(name) for name in ("servers", "cert", "key", "ca")) and not options.get("context")
    env: Mapping[str, str] = {} if complete else os.environ
    _check_not_empty(env, _TARGET_VARIABLES)
    if "WAXWING_SERVER" not in env:  # Next to a server, an empty context cannot lead elsewhere.
        _check_not_empty(env, ["WAXWING_CONTEXT"])

    context = {} if complete else _context(options.get("context") or env.get("WAXWING_CONTEXT", ""))
    if options.get("context"):
        env = _without_settings_of(context, env)

    def setting(name: str, variable: str = "") -> Any:
        return options.get(name) or env.get(f"WAXWING_{variable or name.upper()}") or context.get(name) or ""

    if not (servers := setting("servers", "SERVER")):
        raise ConfigError("no servers: pass servers=, set WAXWING_SERVER, or run 'waxwing context use NAME'")

    from_api = env.get("WAXWING_WORKLOAD_API") or (context.get("workload_api") and not env.get("WAXWING_CERT"))
    if from_api and not options.get("cert"):
        raise ConfigError("this client cannot use the SPIFFE Workload API; let spiffe-helper write files")

    for name in ("cert", "key", "ca"):
        if not setting(name):
            raise ConfigError(f"no {name}: pass {name}=, set WAXWING_{name.upper()}, or select a context with files")
        if _may_be_secret(setting(name)):
            raise ConfigError(f"the {name} is neither a file nor PEM text; if it is base64, decode it")

    if (mode := setting("key_mode")) not in ("", "private", "any"):
        raise ConfigError(f"key mode {mode!r}: use private or any")

    discovery = options.get("discovery")
    if discovery is None:
        if setting("discovery") not in ("", "on", "off"):
            raise ConfigError(f"discovery {setting('discovery')!r}: use on or off")
        discovery = setting("discovery") != "off"

    addresses = _parse_servers(servers)
    both_variables = env.get("WAXWING_CONTEXT") and env.get("WAXWING_SERVER") and not options.get("servers")
    if both_variables and context.get("servers") and not set(addresses) <= set(_parse_servers(context["servers"])):
        log.warning(
            "WAXWING_SERVER names %s, which is used, but the context %s of WAXWING_CONTEXT has other servers; "
            "unset one of the two",
            servers,
            env["WAXWING_CONTEXT"],
        )

    return Config(
        servers=addresses,
        cert=setting("cert"),
        key=setting("key"),
        ca=setting("ca"),
        server_name=setting("server_name"),
        trust_domain=setting("server_trust_domain"),
        any_key_mode=mode == "any",
        discovery=discovery,
        timeout=seconds("timeout", options.get("timeout", 30)),
        buffer_bytes=options.get("buffer_bytes", 8 << 20),
        compression=options.get("compression", True),
        worker=options.get("worker", False),
        tracer=options.get("tracer"),
    )


def _check_not_empty(settings: Mapping[str, Any], names: Sequence[str]) -> None:
    """In place of an empty setting, a variable or the selected context would count, which may name another cluster."""
    for name in names:
        if settings.get(name) is not None and not settings[name]:
            raise ConfigError(f"{name} is empty; give it a value, or do not set it")


def _without_settings_of(context: Mapping[str, Any], env: Mapping[str, str]) -> dict[str, str]:
    """Leaves out the variables for what a context has, because they may be meant for another cluster."""
    settings = {name for name, value in context.items() if value}
    if settings & _CREDENTIALS:
        settings |= _CREDENTIALS

    variables = {"WAXWING_SERVER" if name == "servers" else f"WAXWING_{name.upper()}" for name in settings}
    return {name: value for name, value in env.items() if name not in variables}


def _parse_servers(servers: str | Sequence[str]) -> list[Server]:
    return [parse_server(s.strip()) for s in (servers.split(",") if isinstance(servers, str) else servers)]


def parse_server(text: str, default_port: str = "7420") -> Server:
    host, colon, port = text.rpartition(":")
    is_bare_ipv6 = ":" in host and not host.endswith("]")
    if not colon or is_bare_ipv6:
        host = text
        port = default_port

    if not host or not port.isdecimal() or int(port) > 65535:
        raise ConfigError(f"server {text!r}: write HOST or HOST:PORT")
    return host.strip("[]"), int(port)


def _contexts_file() -> Path:
    if folder := os.environ.get("WAXWING_CONFIG_DIR"):
        return Path(folder, "contexts.json")

    home = os.path.expanduser("~")
    folders = {"darwin": f"{home}/Library/Application Support", "win32": os.environ.get("APPDATA")}
    folder = folders.get(sys.platform) or os.environ.get("XDG_CONFIG_HOME") or f"{home}/.config"
    return Path(folder, "waxwing", "contexts.json")


def _context(name: str) -> dict[str, Any]:
    """Reads the named context of the command line, or the current context if the name is empty."""
    file = _contexts_file()
    try:
        contexts = json.loads(file.read_bytes())
    except FileNotFoundError:
        contexts = {}
    except (OSError, ValueError) as error:
        raise ConfigError(f"{file}: {error}; correct or remove the file") from error
    if contexts.get("version", 1) != 1:
        raise ConfigError(f"{file}: format version {contexts['version']}, but this client knows 1; upgrade it")

    name = name or contexts.get("current", "")
    named: dict[str, dict[str, Any]] = contexts.get("contexts") or {}
    if name and name not in named:
        raise ConfigError(f"context {name!r} does not exist; see: waxwing context ls")

    # File names in a context are relative to the folder of contexts.json.
    context = named.get(name, {})
    return context | {key: str(file.parent / context[key]) for key in ("cert", "key", "ca") if context.get(key)}

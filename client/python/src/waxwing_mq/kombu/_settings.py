"""Turns the settings of a kombu connection into those of a client, and refuses the ones that would have no effect."""

import os
import re
from functools import cache
from typing import Any, cast
from urllib.parse import urlsplit

from .._config import Options, checked
from .._log import log
from ..errors import ConfigError

# kombu keeps its own policy for retries among the transport's options. Publishes are always confirmed.
_OPTIONS_OF_KOMBU = {
    "callback",
    "confirm_publish",
    "connect_retries_timeout",
    "errback",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
    "on_revive",
    "retry_errors",
}

# These options of other transports cannot matter here. No option that keeps two applications apart may be among them.
_IGNORED = {
    # The library manages its own connection.
    "client_name",
    "health_check_interval",
    "max_connections",
    "read_timeout",
    "retry_on_timeout",
    "socket_connect_timeout",
    "socket_keepalive",
    "socket_keepalive_options",
    "socket_settings",
    "socket_timeout",
    "write_timeout",
    # The broker pushes tasks, and a worker extends its leases for as long as it lives.
    "ack_emulation",
    "polling_interval",
    "unacked_mutex_expire",
    "unacked_restore_limit",
    "visibility_timeout",
    "wait_time_seconds",
    # These find the servers of Redis or SQS. Here broker_url does that.
    "master_name",
    "min_other_sentinels",
    "region",
    "sentinel_kwargs",
    # These concern only how Redis stores messages.
    "fanout_patterns",
    "sep",
}

# These options are ignored only if they have their default value, which is what the transport does anyway.
_IGNORED_DEFAULTS = {"fanout_prefix": True, "queue_order_strategy": "round_robin"}

PRIORITY_ADVICE = (
    "set task_queue_max_priority or the queue's max_priority, and give urgent tasks the highest numbers, as on "
    "RabbitMQ. Redis counts the other way, so reverse any numbers that were meant for it"
)
_PREFIX_ADVICE = "put the prefix into broker_url as the namespace: waxwing://HOST:PORT/NAMESPACE"

# What to do instead of the options that would change what the application does if they were ignored.
_ADVICE = {
    "fanout_prefix": _PREFIX_ADVICE,
    "global_keyprefix": _PREFIX_ADVICE,
    "queue_name_prefix": _PREFIX_ADVICE,
    "priority_steps": f"remove it, {PRIORITY_ADVICE}",
    "queue_order_strategy": "the queues of a worker take turns, so use priorities within one queue",
}


def unsupported(what: str, advice: str) -> ConfigError:
    """Returns the error for a feature of AMQP that the transport lacks. kombu neither retries nor hides it."""
    return ConfigError(f"Waxwing does not support {what}; {advice}", "unsupported")


def transport_options_of(connection: Any) -> dict[str, Any]:
    """Returns a copy of the options of a kombu.Connection, with paths as text."""
    # The connections of a pool share their options, and each publish writes its retry policy there. So another thread
    # can change them during a loop, but not during the single step of a copy.
    options = connection.transport_options.copy()

    # A worker answers `inspect stats` with its options, and JSON has no type for paths.
    return {key: os.fspath(value) if isinstance(value, os.PathLike) else value for key, value in options.items()}


def settings_of(connection: Any) -> tuple[str, Options]:
    """Returns the namespace and the client's options for a kombu.Connection."""
    texts = connection.alt or [connection.hostname or ""]
    urls = [urlsplit(text if "://" in text else f"waxwing://{text}") for text in texts]

    has_login = connection.userid or connection.password or connection.login_method
    if has_login or connection.ssl not in (None, False, True) or any("@" in url.netloc for url in urls):
        raise unsupported("users, passwords or broker_use_ssl", "put cert, key and ca into broker_transport_options")
    if any(url.scheme != "waxwing" or url.query or "," in url.netloc for url in urls):
        raise ConfigError("broker_url: write waxwing://HOST:PORT/NAMESPACE, with a semicolon between several")

    names = {path.strip("/") for path in (connection.virtual_host, *(url.path for url in urls))} - {""}
    name = names.pop() if names else "celery"
    if names or not re.fullmatch(r"[\w.-]+", name, re.ASCII):
        raise ConfigError("broker_url: name one namespace, made of letters, digits, '.', '_' and '-'")

    given = _without_foreign_options(transport_options_of(connection))
    try:
        options = cast(Options, checked(given, Options))
    except (TypeError, ValueError) as error:
        raise ConfigError(f"broker_transport_options: {error}") from error
    if "PRIVATE KEY" in repr(options):
        raise ConfigError("broker_transport_options: 'celery inspect stats' would show the key; give its file's name")

    # With several URLs, kombu overwrites the port with that of the one which it has tried last.
    port = f":{connection.port}" if connection.port and not connection.alt else ""
    servers = [url.netloc if url.port else url.netloc + port for url in urls if url.netloc]
    if servers and "servers" in options:
        raise ConfigError("name the servers either in broker_url or in broker_transport_options")
    if servers:
        options["servers"] = servers
    return name, options


def _without_foreign_options(options: dict[str, Any]) -> dict[str, Any]:
    """Takes out the options of kombu and of other transports. Unknown names stay, so that the client refuses them."""
    ignored = options.keys() & _IGNORED
    ignored |= {key for key, default in _IGNORED_DEFAULTS.items() if options.get(key) == default}
    if ignored:
        _warn_once(", ".join(sorted(ignored)))

    rest = {key: value for key, value in options.items() if key not in ignored | _OPTIONS_OF_KOMBU}
    for key, advice in _ADVICE.items():
        if key in rest:
            raise unsupported(f"{key} in broker_transport_options", advice)
    return rest


@cache
def _warn_once(names: str) -> None:
    """Celery opens a dozen connections with the same options."""
    log.warning("these broker_transport_options have no effect with Waxwing, so you can remove them: %s", names)

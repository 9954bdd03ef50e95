"""Turns the settings of a kombu connection into those of a client, and refuses the ones that would have no effect."""

import os
import re
from typing import Any, cast
from urllib.parse import urlsplit

from .._config import Options, checked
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

PRIORITY_ADVICE = (
    "set task_queue_max_priority or the queue's max_priority, and give urgent tasks the highest numbers, as on "
    "RabbitMQ. Redis counts the other way, so reverse any numbers that were meant for it"
)


def unsupported(what: str, advice: str) -> ConfigError:
    """Returns the error for a feature of AMQP that the transport lacks. kombu neither retries nor hides it."""
    return ConfigError(f"Waxwing does not support {what}; {advice}", "unsupported")


def with_paths_as_text(options: dict[str, Any]) -> dict[str, Any]:
    """A worker answers `inspect stats` with its options, and JSON has no type for paths."""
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

    given = {key: value for key, value in connection.transport_options.items() if key not in _OPTIONS_OF_KOMBU}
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

"""The client's certificate, its TLS sessions, and the check of a broker's identity."""

import os
import re
import ssl
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

from ._config import Config, Pem, Server
from ._forking import using_openssl
from ._internals import verified_chain
from .errors import ConfigError, RefusedError

ALPN = "waxwing/1"
_SUBJECT_ALT_NAME = bytes.fromhex("551d11")  # The OID 2.5.29.17 in DER.
_EXTENSIONS_TAG = 0xA3
_URI_TAG = 0x86
_EMPTY_SEQUENCE = b"\x30\x00"
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)

# Limits of the TLS sessions of a process. Beyond them, the least recently used ones are dropped.
_SHARED_CREDENTIALS_MAX = 64
_SESSION_NAMES_MAX = 64  # For each set of credentials.


def _file(source: Pem) -> Path | None:
    if isinstance(source, bytes) or (isinstance(source, str) and "-----BEGIN" in source):
        return None
    return Path(source)


def _read(source: Pem) -> bytes:
    if file := _file(source):
        return file.read_bytes()
    return source if isinstance(source, bytes) else str(source).encode()


def stamp(config: Config) -> object:
    """Returns a value that changes whenever the certificate, key or CA file changes."""
    try:
        stats = [file.stat() for source in (config.cert, config.key, config.ca) if (file := _file(source))]
    except OSError:
        return None
    return [(s.st_ino, s.st_size, s.st_mtime_ns, s.st_ctime_ns) for s in stats]


class Ticket(NamedTuple):
    session: ssl.SSLSession
    expires: float
    """When the first certificate of the broker's chain expires. OpenSSL does not check that when it resumes."""


class _Shared(NamedTuple):
    """What equal clients have in common. A session works only with the context that has made it.

    Their threads use `tickets` without a lock, so each step on it must be one operation of the dictionary.
    """

    context: ssl.SSLContext
    tickets: dict[str, Ticket]  # By server name. The newest is last.


@lru_cache(maxsize=_SHARED_CREDENTIALS_MAX)
def _shared(cert: bytes, key: bytes, ca: bytes, trust_domain: str, check_hostname: bool, pid: int) -> _Shared:
    """Returns the same result to all clients with the same arguments, so those decide who may resume a session.

    A session stands in for the private key, and for the checks of the broker. A forked child begins anew, because
    another thread may have held a lock of the parent's context.
    """
    with using_openssl:
        context = _context(cert, key, ca)
    context.check_hostname = check_hostname
    return _Shared(context, {})


class Credentials:
    """One consistent set of files, with the TLS sessions that belong to it."""

    def __init__(self, config: Config) -> None:
        self._config = config

        key_file = _file(config.key)
        try:
            must_be_private = not config.any_key_mode and os.name == "posix"
            if key_file and must_be_private and key_file.stat().st_mode & 0o007:
                raise ConfigError(
                    f"{key_file}: all users of this machine can read the private key; run: chmod 600 {key_file}. "
                    'If a container mounts it read-only, set key_mode="any"'
                )

            cert = _read(config.cert)
            ca = _read(config.ca)
            self.texts = cert, ca
            self._key = _read(config.key)
            try:
                self._context, self._tickets = self._open_shared()
            except ssl.SSLError:
                # During a renewal, the key of the new certificate may still be in KEY.new.
                if not key_file or not (renewed := Path(f"{key_file}.new")).exists():
                    raise
                self._key = renewed.read_bytes()
                self._context, self._tickets = self._open_shared()

            own = _uris(ssl.PEM_cert_to_DER_cert(_CERTIFICATE.findall(cert)[0].decode()))
        except (OSError, ValueError, IndexError) as error:
            names = ", ".join(str(_file(s) or "PEM text") for s in (config.cert, config.key, config.ca))
            raise ConfigError(f"load certificate, key and CA ({names}): {error}; run: waxwing doctor") from error

        # By default the brokers must be in the client's own trust domain.
        self._trust_domain = config.trust_domain
        if not self._trust_domain and len(own) == 1 and own[0].startswith("spiffe://"):
            self._trust_domain = own[0].split("/")[2]

    def _open_shared(self) -> _Shared:
        cert, ca = self.texts
        check_hostname = not self._config.server_name.startswith("cn:")
        return _shared(cert, self._key, ca, self._config.trust_domain, check_hostname, os.getpid())

    def with_roots_of(self, newer: Credentials) -> Credentials:
        """Returns this certificate with other roots. Falling back on it must not bring back a root that was removed."""
        cert, ca = self.texts
        if ca == newer.texts[1]:
            return self
        return Credentials(replace(self._config, cert=cert, key=self._key, ca=newer.texts[1]))

    def _name(self, server: Server) -> str:
        return self._config.server_name or server[0]

    def ticket(self, server: Server) -> Ticket | None:
        """Returns a ticket that was verified for the server's name. OpenSSL does not check the name when it resumes.

        The ticket stays in the cache, because this attempt may go to a node that is down.
        """
        ticket = self._tickets.get(self._name(server))
        return ticket if ticket and time.time() < ticket.expires else None

    def wrap(
        self, server: Server, offered: Ticket | None, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO
    ) -> ssl.SSLObject:
        name = self._name(server) if self._context.check_hostname else None
        with using_openssl:
            return self._context.wrap_bio(incoming, outgoing, False, name, offered.session if offered else None)

    def keep_ticket(self, server: Server, offered: Ticket | None, tls: ssl.SSLObject) -> None:
        """Keeps the ticket of a connection that has passed `check_broker`."""
        ticket = _next_ticket(tls, offered if tls.session_reused else None)
        if not ticket:
            return

        self.drop_ticket(server)  # The new one must become the last.
        self._tickets[self._name(server)] = ticket
        for name in list(self._tickets)[:-_SESSION_NAMES_MAX]:
            self._tickets.pop(name, None)

    def drop_ticket(self, server: Server) -> None:
        self._tickets.pop(self._name(server), None)

    def check_broker(self, tls: ssl.SSLObject) -> None:
        """Checks that the server is a broker, and not a client with a certificate from the same CA.

        It also runs for resumed sessions, whose certificate OpenSSL does not check.
        """
        if tls.selected_alpn_protocol() != ALPN:
            raise RefusedError(f"the server does not speak {ALPN}; check that this is the client port of a broker")

        cert: dict[str, Any] = tls.getpeercert() or {}
        if not self._context.check_hostname:
            _check_common_name(cert, self._config.server_name)

        uris = _uris(tls.getpeercert(True) or b"")
        if not any("spiffe" in uri.lower() for uri in uris):
            # An ordinary server's certificate has only its host name, but would serve as a broker of the own domain.
            _check_issuers(tls, self._trust_domain)
            return

        domain = re.escape(self._trust_domain) or "[a-z0-9._-]+"
        if len(uris) > 1 or not re.fullmatch(rf"spiffe://{domain}/broker/(?!\.\.?$)[A-Za-z0-9._-]+", uris[0]):
            raise RefusedError(
                f"the server is {' and '.join(uris)}, not spiffe://{self._trust_domain or 'TRUST-DOMAIN'}/broker/NODE; "
                "check the address and server_trust_domain"
            )

        _check_issuers(tls, uris[0].split("/")[2])


def _next_ticket(tls: ssl.SSLObject, resumed: Ticket | None) -> Ticket | None:
    """Returns the ticket for the next connection. `resumed` is the one that this connection has used."""
    session = tls.session
    if not session or not session.has_ticket:
        return None

    # A resumed session has no chain, so it inherits the expiry.
    if resumed:
        return Ticket(session, resumed.expires)
    with using_openssl:  # strptime has a global lock, too.
        expires = min(ssl.cert_time_to_seconds(cert["notAfter"]) for cert in verified_chain(tls))
    return Ticket(session, expires)


def _check_issuers(tls: ssl.SSLObject, trust_domain: str) -> None:
    """Checks that no CA of the verified chain is for another trust domain than the server's, if that is known."""
    # A resumed session has no chain. It was kept only because it had passed this check with the same roots.
    if tls.session_reused or not trust_domain:
        return

    domain = "spiffe://" + trust_domain

    for issuer in verified_chain(tls)[1:]:
        units = _subject(issuer, "organizationalUnitName")
        others = [unit for unit in units if unit.startswith("spiffe://") and unit != domain]
        if others:
            raise RefusedError(
                f"the server must be in {domain}, but its CA certifies only {others[0]}; "
                "check the address, and who has issued that certificate"
            )


def _subject(cert: dict[str, Any], attribute: str) -> list[str]:
    return [value for part in cert["subject"] for kind, value in part if kind == attribute]


def _check_common_name(cert: dict[str, Any], server_name: str) -> None:
    """Checks a server name "cn:NAME", which may begin with "*". The certificate must have no other names."""
    pattern = server_name.removeprefix("cn:")
    names = _subject(cert, "commonName")
    usable = len(names) == 1 and not cert.get("subjectAltName") and pattern.strip("*")
    if not usable or not re.fullmatch(re.sub(r"^\\\*", ".+", re.escape(pattern)), names[0]):
        raise RefusedError(f"the server's certificate is not for {server_name}; check server_name")


def _context(cert: bytes, key: bytes, ca: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.hostname_checks_common_name = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_alpn_protocols([ALPN])
    context.load_verify_locations(cadata=b"\n".join(_CERTIFICATE.findall(ca)).decode())

    # OpenSSL finds a block only at the start of a line, and so not after a byte order mark or a missing line end.
    pair = (cert + key).replace(b"-----BEGIN ", b"\n-----BEGIN ")

    # The module ssl reads keys only from files. On Linux that file is in memory. The password prevents a prompt.
    if sys.platform == "linux" and hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("waxwing"), "wb", buffering=0) as memory:
            memory.write(pair)
            context.load_cert_chain(f"/proc/self/fd/{memory.fileno()}", password="")
    else:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "pair").write_bytes(pair)
            context.load_cert_chain(Path(folder, "pair"), password="")
    return context


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the tag and the content of consecutive DER elements."""
    while der:
        start = 2
        size = der[1]
        if size & 0x80:  # The long form: the other bits say how many bytes the length has.
            start += size & 0x7F
            size = int.from_bytes(der[2:start])
        yield der[0], der[start : start + size]
        der = der[start + size :]


def _uris(certificate: bytes) -> list[str]:
    """The URI names of a certificate that OpenSSL has parsed. The module ssl shows only those of the peer."""

    def inside(der: bytes) -> Iterator[tuple[int, bytes]]:
        return _elements(next(_elements(der))[1])

    _, signed = next(inside(certificate))
    extensions = dict(_elements(signed)).get(_EXTENSIONS_TAG, _EMPTY_SEQUENCE)
    for _, extension in inside(extensions):
        (_, oid), *_, (_, value) = _elements(extension)
        if oid == _SUBJECT_ALT_NAME:
            return [name.decode("latin-1") for tag, name in inside(value) if tag == _URI_TAG]
    return []

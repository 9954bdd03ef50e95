"""The client's certificate, its TLS sessions, and the check of a broker's identity."""

import os
import re
import ssl
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from ._config import Config, Pem, Server
from .errors import ConfigError, RefusedError

ALPN = "waxwing/1"
_SUBJECT_ALT_NAME = bytes.fromhex("551d11")  # The OID 2.5.29.17 in DER.
_EXTENSIONS_TAG = 0xA3
_URI_TAG = 0x86
_EMPTY_SEQUENCE = b"\x30\x00"
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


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


class Credentials:
    """One consistent set of files. It owns the TLS sessions, because an old ticket would resume an old certificate."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._sessions: dict[Server, ssl.SSLSession] = {}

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
                self._context = _context(cert, self._key, ca)
            except ssl.SSLError:
                # During a renewal, the key of the new certificate may still be in KEY.new.
                if not key_file or not (renewed := Path(f"{key_file}.new")).exists():
                    raise
                self._key = renewed.read_bytes()
                self._context = _context(cert, self._key, ca)

            own = _uris(ssl.PEM_cert_to_DER_cert(_CERTIFICATE.findall(cert)[0].decode()))
        except (OSError, ValueError, IndexError) as error:
            names = ", ".join(str(_file(s) or "PEM text") for s in (config.cert, config.key, config.ca))
            raise ConfigError(f"load certificate, key and CA ({names}): {error}; run: waxwing doctor") from error

        self._context.check_hostname = not config.server_name.startswith("cn:")

        # By default the brokers must be in the client's own trust domain.
        self._trust_domain = config.trust_domain
        if not self._trust_domain and len(own) == 1 and own[0].startswith("spiffe://"):
            self._trust_domain = own[0].split("/")[2]

    def with_roots_of(self, newer: "Credentials") -> "Credentials":
        """Returns this certificate with other roots. Falling back on it must not bring back a root that was removed."""
        cert, ca = self.texts
        if ca == newer.texts[1]:
            return self
        return Credentials(replace(self._config, cert=cert, key=self._key, ca=newer.texts[1]))

    def wrap(self, server: Server, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO) -> ssl.SSLObject:
        name = (self._config.server_name or server[0]) if self._context.check_hostname else None
        return self._context.wrap_bio(incoming, outgoing, False, name, self._sessions.pop(server, None))

    def keep_session(self, server: Server, tls: ssl.SSLObject) -> None:
        if (session := tls.session) and session.has_ticket:
            self._sessions[server] = session

    def check_broker(self, tls: ssl.SSLObject) -> None:
        """Checks that the server is a broker, and not a client with a certificate from the same CA.

        It also runs for resumed sessions, whose certificate OpenSSL does not check.
        """
        if tls.selected_alpn_protocol() != ALPN:
            raise RefusedError(f"the server does not speak {ALPN}; check that this is the client port of a broker")

        cert: dict[str, Any] = tls.getpeercert() or {}
        if tls.session_reused and ssl.cert_time_to_seconds(cert["notAfter"]) < time.time():
            raise ConnectionError("the certificate of the resumed session has expired")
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


def _check_issuers(tls: Any, trust_domain: str) -> None:
    """Checks that no CA of the verified chain is for another trust domain than the server's, if that is known."""
    # A resumed session has no chain. It was kept only because it had passed this check with the same roots.
    if tls.session_reused or not trust_domain:
        return

    domain = "spiffe://" + trust_domain

    # The public method of this name needs Python 3.13, and does not decode the certificates.
    for issuer in tls._sslobj.get_verified_chain()[1:]:
        units = _subject(issuer.get_info(), "organizationalUnitName")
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

    # The module ssl reads keys only from files. On Linux that file is in memory. The password prevents a prompt.
    if sys.platform == "linux" and hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("waxwing"), "wb", buffering=0) as memory:
            memory.write(cert + b"\n" + key)
            context.load_cert_chain(f"/proc/self/fd/{memory.fileno()}", password="")
    else:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "pair").write_bytes(cert + b"\n" + key)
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

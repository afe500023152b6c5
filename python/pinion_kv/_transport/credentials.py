"""A client's folder of certificates, and its token. No error and no repr shows the token."""

from __future__ import annotations

import codecs
import logging
import os
import re
import ssl
from dataclasses import dataclass, field
from datetime import datetime, timezone
from pathlib import Path

from .._errors import InvalidArgumentError, TlsError
from .certificate import Certificate, from_pem, parse

Folder = str | os.PathLike[str]

_FILE_BYTES_MAX = 1 << 20
_TOKEN = re.compile(r"[!-~]{1,512}")
# A store keeps less of a name.
_NAME_LENGTH_MAX = 256
_NO_TOKEN = "is no token: `pinion token create` makes one"


@dataclass(frozen=True)
class Identity:
    """What the folder came to when it was read."""

    context: ssl.SSLContext
    certificate: Certificate | None
    token: str | None = field(repr=False)
    allows_plain: bool


class Credentials:
    """Takes the arguments of a client. None stands for the variable of the environment."""

    def __init__(
        self, certs: Folder | None, token: str | None, name: str = "", low_priority: bool = False
    ) -> None:
        if not isinstance(name, str):
            raise TypeError(f"a name must be str, not {type(name).__name__}")
        if not isinstance(low_priority, bool):
            raise TypeError(f"low_priority must be bool, not {type(low_priority).__name__}")
        self.name = name[:_NAME_LENGTH_MAX].encode(errors="replace").decode()
        self.low_priority = low_priority
        certs = os.environ.get("PINION_CERTS", "") if certs is None else certs
        source = "PINION_TOKEN" if token is None else "the argument `token`"
        token = os.environ.get("PINION_TOKEN", "") if token is None else token
        if not isinstance(token, str):
            raise TypeError(f"a token must be str, not {type(token).__name__}")
        self._token = token.strip()
        if token and not _TOKEN.fullmatch(self._token):
            raise InvalidArgumentError(f"{source} {_NO_TOKEN}")
        if token and not certs:
            raise InvalidArgumentError(
                f"{source} is set, but a token is sent only over TLS: give a folder with the "
                "cluster's ca.crt as `certs` or PINION_CERTS"
            )
        self._folder = Path(certs).absolute()
        self._identity = self._load() if certs else None

    def has_identity(self) -> bool:
        return self._identity is not None

    def reload(self) -> Identity | None:
        """Reads the folder again. Returns None for a client without TLS."""
        if self._identity:
            try:
                self._identity = self._load()
            except TlsError as error:
                # A folder that is being changed may be wrong for a moment.
                if self._identity.certificate and _wrong_time(self._identity.certificate):
                    raise
                logging.getLogger("pinion_kv").warning("earlier certificates stay: %s", error)
        return self._identity

    def _load(self) -> Identity:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.hostname_checks_common_name = False
        # As at a store, an intermediate in ca.crt is trusted without its root.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        self._trust(context, "ca.crt")
        certificate = self._load_own(context) if self._has("tls.crt") else None
        token = self._token or self._read_token()
        return Identity(context, certificate, token, self._has("allow-plain"))

    def _trust(self, context: ssl.SSLContext, name: str) -> bytes:
        """Makes a context trust the certificates of a file, and returns the first one."""
        pem = self._read(name)
        try:
            certificates = from_pem(pem)
            context.load_verify_locations(cadata=b"".join(certificates))
        except (ValueError, ssl.SSLError):
            raise self._wrong(name, "has no certificate in PEM form, or a damaged one") from None
        return certificates[0]

    def _load_own(self, context: ssl.SSLContext) -> Certificate:
        # `load_cert_chain` does not say which file is wrong, so a spare context checks tls.crt.
        first = self._trust(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "tls.crt")
        try:
            certificate = parse(first)
        except ValueError:
            raise self._wrong("tls.crt", "has a damaged certificate") from None
        if why := _wrong_time(certificate):
            raise self._wrong("tls.crt", why)
        self._read("tls.key")
        try:
            # Without a password, OpenSSL would ask for one at the terminal.
            context.load_cert_chain(self._folder / "tls.crt", self._folder / "tls.key", password="")
        except OSError as error:
            reason = getattr(error, "reason", None)
            if reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
                why = "does not fit tls.crt: use the key that the certificate was made for"
            else:
                why = f"has no usable private key in PEM form, or only an encrypted one: {error}"
            raise self._wrong("tls.key", why) from None
        return certificate

    def _read_token(self) -> str | None:
        if not self._has("token"):
            return None
        token = self._read("token").decode(errors="replace").strip()
        if not _TOKEN.fullmatch(token):
            raise self._wrong("token", _NO_TOKEN)
        return token

    def _has(self, name: str) -> bool:
        return os.path.exists(self._folder / name)

    def _read(self, name: str) -> bytes:
        try:
            with (self._folder / name).open("rb") as file:
                content = file.read(_FILE_BYTES_MAX + 1)
        except FileNotFoundError:
            why = "is missing: `pinion cert` makes folders of certificates"
            raise self._wrong(name, why) from None
        except OSError as error:
            raise self._wrong(name, f"cannot be read: {error.strerror}") from None
        if len(content) > _FILE_BYTES_MAX:
            raise self._wrong(name, "is over 1 MiB")
        return content.removeprefix(codecs.BOM_UTF8)

    def _wrong(self, name: str, why: str) -> TlsError:
        return TlsError(f"{self._folder / name} {why}")


def _wrong_time(certificate: Certificate) -> str | None:
    """Says why a certificate is not valid now, as the rest of a sentence about it."""
    now = datetime.now(timezone.utc)
    if now > certificate.expires:
        return f"has expired at {certificate.expires:%F %T} UTC: renew it with `pinion cert`"
    if now < certificate.begins:
        return f"is not valid before {certificate.begins:%F %T} UTC: check the clocks"
    return None

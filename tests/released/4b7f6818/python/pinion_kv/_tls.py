"""One attempt to open a stream to a store, and its failures in words that say what to do.

pycapnp passes `ssl` on to asyncio, and hides the transport. So the checks of the store's subject
are in the `SSLObject` that asyncio makes.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import Any

import capnp

from ._certificate import Certificate, parse
from ._credentials import Identity
from ._errors import PinionError, TlsError, UnavailableError
from ._network import Endpoint, connect

_NO_TLS = "connect without `certs` and PINION_CERTS, or give the store certificates"
# OpenSSL's reasons for an answer that is no TLS record.
_NO_RECORD = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG")
# The values of `X509_V_ERR_…`.
_NOT_YET_VALID, _EXPIRED = 9, 10
_UNKNOWN_AUTHORITY = (2, 7, 18, 19, 20, 21)
_OTHER_HOST = (62, 64)


class Dialer:
    """Opens one stream, with TLS if there is an identity. Each step may take `patience`."""

    def __init__(self, endpoint: Endpoint, identity: Identity | None, patience: float) -> None:
        self._endpoint = endpoint
        self._host, self._port = endpoint.host, endpoint.port
        self._patience = patience
        self._identity = identity
        self._alerts: list[str] = []
        self.has_tls = False

    @property
    def token(self) -> str | None:
        """The token to log in with. A stream without TLS has none."""
        return self._identity.token if self._identity and self.has_tls else None

    async def connect(self) -> Any:
        """Returns the stream. Raises a `PinionError` or an `OSError`."""
        if identity := self._identity:
            identity.context.sslobject_class = _checking(identity.certificate, self._alerts)
            try:
                stream = await self._open(ssl=identity.context, server_hostname=self._host)
            except (ssl.SSLError, ConnectionResetError, BrokenPipeError) as error:
                if not (identity.allows_plain and _may_be_plain(error)):
                    raise self._explain(error) from None
            else:
                self.has_tls = True
                return stream
        return await self._open()

    def explain_loss(self, message: str) -> PinionError:
        """Says why no first answer came. In TLS 1.3 a store refuses a certificate only then."""
        if not self._alerts:
            # A reset of the connection can overtake the alert.
            has_shown_one = self.has_tls and self._identity and self._identity.certificate
            if has_shown_one and message.endswith("was lost"):
                message += " (if this persists, check that the store trusts this certificate)"
            return UnavailableError(message)
        alert = self._alerts[0]
        if alert.endswith("EXPIRED"):
            why = "it has expired, or the clocks differ. Renew it with `pinion cert`"
        elif alert.endswith(("UNKNOWN_CA", "DECRYPT_ERROR")):
            why = "it is of another cluster, or its authority is not in the store's ca.crt"
        else:
            why = f"it is not made for this use ({alert})"
        return TlsError(f"{self._host}:{self._port}: the store refuses this certificate: {why}")

    async def _open(self, **tls: Any) -> Any:
        connected = await asyncio.wait_for(connect(self._endpoint), self._patience)
        opening = capnp.AsyncIoStream.create_connection(sock=connected, **tls)
        return await asyncio.wait_for(opening, self._patience)

    def _explain(self, error: OSError) -> PinionError:
        name = f"{self._host}:{self._port}"
        if isinstance(error, _WrongSubjectError):
            return TlsError(f"{name}: {error.args[0]}")
        if isinstance(error, ssl.SSLCertVerificationError):
            return TlsError(f"{name}: the store's certificate {_fault(error, self._host)}")
        if getattr(error, "reason", None) in _NO_RECORD:
            return TlsError(f"{name}: the store speaks no TLS: {_NO_TLS}")
        if _may_be_plain(error):
            # A store that stops does the same.
            closed = "the store closed the connection during the handshake"
            return UnavailableError(f"{name}: {closed}. If it speaks no TLS, {_NO_TLS}")
        return TlsError(f"{name}: the handshake of TLS 1.3 has failed: {error}")


class _WrongSubjectError(ssl.SSLError):
    """A trusted certificate is not that of a store of the cluster."""


def _checking(own: Certificate | None, alerts: list[str]) -> type[ssl.SSLObject]:
    """Returns a class that takes only stores of `own`'s cluster, and notes their alerts."""

    class Checking(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            _check_subject(self.getpeercert(binary_form=True) or b"", own)

        def read(self, len: int = 1024, buffer: Any = None) -> Any:
            try:
                return super().read(len, buffer)
            except ssl.SSLError as error:
                if "ALERT" in (reason := getattr(error, "reason", None) or ""):
                    alerts.append(reason)
                raise

    return Checking


def _check_subject(der: bytes, own: Certificate | None) -> None:
    try:
        store = parse(der)
    except ValueError:
        raise _WrongSubjectError("the server's certificate is damaged") from None
    if store.unit != "pinion-store" or store.cluster is None:
        raise _WrongSubjectError(
            "the server's certificate is not a store's: its subject needs OU=pinion-store, and the "
            "cluster's name as O"
        )
    if own and own.cluster != store.cluster:
        raise _WrongSubjectError(
            f"the store's certificate is of the cluster {store.cluster!r}, and the own one of "
            f"{own.cluster!r}: use the certificates of that cluster, or another address"
        )


def _may_be_plain(error: OSError) -> bool:
    """A store without TLS closes the connection, and its answer may be lost with it."""
    is_closed = isinstance(error, ConnectionError | ssl.SSLEOFError)
    return is_closed or getattr(error, "reason", None) in _NO_RECORD


def _fault(error: ssl.SSLCertVerificationError, host: str) -> str:
    """Says what is wrong with a store's certificate, as the rest of a sentence about it."""
    if error.verify_code == _EXPIRED:
        return "has expired, or its authority's has: renew it with `pinion cert`"
    if error.verify_code == _NOT_YET_VALID:
        return "is not valid yet: check the clocks"
    if error.verify_code in _UNKNOWN_AUTHORITY:
        return "is of another cluster: no authority in ca.crt has signed it"
    if error.verify_code in _OTHER_HOST:
        return (
            f"is not for the host {host!r}: connect to a host that it names, or renew it with "
            f"`pinion cert store ID --host {host}`"
        )
    return f"cannot be used: {error.verify_message}"

"""What the client reads of an X.509 certificate (RFC 5280, 4.1). OpenSSL checks the signatures.

The module `ssl` has no public way to read a client's own certificate.
"""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass
from datetime import datetime, timezone

_PEM = re.compile(rb"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)
_VERSION_TAG = 0xA0
_UTC_TIME_TAG = 0x17
# The object identifiers 2.5.4.10 and 2.5.4.11.
_ORGANIZATION = b"\x55\x04\x0a"
_UNIT = b"\x55\x04\x0b"


@dataclass(frozen=True)
class Certificate:
    """`cluster` is the subject's O and `unit` its OU, each if the subject has exactly one."""

    cluster: str | None
    unit: str | None
    begins: datetime
    expires: datetime


def parse(der: bytes) -> Certificate:
    """Reads a certificate that OpenSSL has accepted. Raises `ValueError` if that fails."""
    [(_, whole), *_] = _elements(der)
    [(_, signed), *_] = _elements(whole)
    fields = [content for tag, content in _elements(signed) if tag != _VERSION_TAG]
    _serial, _algorithm, _issuer, validity, subject, *_ = fields
    begins, expires = (_time(*element) for element in _elements(validity))
    return Certificate(_only(subject, _ORGANIZATION), _only(subject, _UNIT), begins, expires)


def from_pem(pem: bytes) -> list[bytes]:
    """Returns the certificates of a PEM text in DER form. Raises `ValueError` if one is damaged."""
    return [base64.b64decode(block) for block in _PEM.findall(pem)]


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Splits DER into the tags and contents of its outermost elements."""
    elements = []
    while der:
        tag, size = der[:2]
        start = 2
        if size & 0x80:
            start += size & 0x7F
            size = int.from_bytes(der[2:start], "big")
        elements.append((tag, der[start : start + size]))
        der = der[start + size :]
    return elements


def _only(name: bytes, identifier: bytes) -> str | None:
    pairs = [_elements(pair) for _, group in _elements(name) for _, pair in _elements(group)]
    values = [value for (_, kind), (_, value) in pairs if kind == identifier]
    return values[0].decode(errors="replace") if len(values) == 1 else None


def _time(tag: int, text: bytes) -> datetime:
    if tag == _UTC_TIME_TAG:
        text = (b"20" if text < b"50" else b"19") + text
    return datetime.strptime(text.decode(), "%Y%m%d%H%M%SZ").replace(tzinfo=timezone.utc)

"""Refuses a store from before the last release, which ignores fields on which the client relies."""

from __future__ import annotations

import re

from .._calls.retry import too_old
from .._errors import UnavailableError

# The last release is 0.6.0.
_OLDEST_STORE_MINOR = 6


def refuse_old_store(name: str, version: str) -> UnavailableError | None:
    """Returns the error for a store that is too old. `name` names it with its version."""
    minor = re.match(r"0\.(\d+)\.", version)
    if not minor or int(minor[1]) >= _OLDEST_STORE_MINOR:
        return None
    needs = f"this client needs 0.{_OLDEST_STORE_MINOR}.0 or later"
    return UnavailableError(too_old(f"{name}, and {needs}"))

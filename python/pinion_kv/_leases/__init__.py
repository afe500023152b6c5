"""Leases, and the locks and elections that use them."""

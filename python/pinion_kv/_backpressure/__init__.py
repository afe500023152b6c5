"""Bounds on the calls, transactions and bytes that a client has in flight."""

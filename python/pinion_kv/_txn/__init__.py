"""Transactions, snapshots and the versions of keys."""

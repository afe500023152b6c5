"""Connections to a store: sockets, TLS, channels and their pool."""

"""The package's own threads, for I/O and for notices."""

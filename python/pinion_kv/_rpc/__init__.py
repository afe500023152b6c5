"""Cap'n Proto's encoding and RPC protocol, without I/O."""

//go:build !unix

package rpc

import "syscall"

// hasInput cannot tell on this system.
func hasInput(syscall.RawConn) bool { return false }

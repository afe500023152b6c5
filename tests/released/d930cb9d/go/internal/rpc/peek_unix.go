//go:build unix

package rpc

import "syscall"

// hasInput reports whether bytes, an end or an error wait in a socket. It takes nothing.
func hasInput(socket syscall.RawConn) (has bool) {
	socket.Control(func(descriptor uintptr) {
		// Go's sockets do not block.
		var buffer [1]byte
		_, _, err := syscall.Recvfrom(int(descriptor), buffer[:], syscall.MSG_PEEK)
		has = err != syscall.EAGAIN
	})
	return has
}

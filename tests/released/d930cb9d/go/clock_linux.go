package pinion

import (
	"syscall"
	"time"
	"unsafe"
)

const clockBoottime = 7

// A sandbox may lack the clock.
var _, hasBoottime = readBoottime()

// bootTime returns a monotonic time that goes on while the machine is suspended. Go's own does not.
func bootTime() time.Duration {
	if !hasBoottime {
		return estimatedBootTime()
	}
	now, _ := readBoottime()
	return now
}

func readBoottime() (time.Duration, bool) {
	var now syscall.Timespec
	// The kernel writes one Timespec, and keeps no pointer.
	_, _, errno := syscall.RawSyscall(
		syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano()), errno == 0
}

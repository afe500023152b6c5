//go:build !linux

package pinion

import "time"

// bootTime returns a monotonic time that goes on while the machine is suspended.
func bootTime() time.Duration { return estimatedBootTime() }

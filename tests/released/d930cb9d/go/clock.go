package pinion

import (
	"sync"
	"time"
)

// A smaller difference between the two clocks is no suspension.
const suspensionMin = time.Second

var estimate = struct {
	sync.Mutex
	last    time.Time
	elapsed time.Duration
}{last: time.Now()}

// estimatedBootTime takes a forward step of the wall clock for a suspension of the machine. So a
// lease may be reported as lost too early, but never too late.
func estimatedBootTime() time.Duration {
	estimate.Lock()
	defer estimate.Unlock()
	now := time.Now()
	step := now.Sub(estimate.last)
	// Round(0) removes the monotonic reading.
	if wall := now.Round(0).Sub(estimate.last.Round(0)); wall > step+suspensionMin {
		step = wall
	}
	estimate.last = now
	estimate.elapsed += step
	return estimate.elapsed
}

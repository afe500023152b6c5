package pinion

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// paceAfter returns the pace of a gate with one slot after laps of these times, and the time then.
func paceAfter(laps ...time.Duration) (*pace, time.Duration) {
	p, now := new(pace), time.Duration(0)
	p.join(now, time.Hour)
	for _, lap := range laps {
		now += lap
		p.pass(now, time.Hour, 1)
	}
	return p, now
}

func TestALateWaiterGivesWayOnlyToNewerOnesAtASlowGate(t *testing.T) {
	for name, c := range map[string]struct {
		laps             []time.Duration
		left, newestLeft time.Duration
		passes           bool
	}{
		"late":    {[]time.Duration{200 * ms, 200 * ms}, 250 * ms, 1000 * ms, false},
		"tight":   {[]time.Duration{100 * ms, 100 * ms}, 350 * ms, 1000 * ms, false},
		"in time": {[]time.Duration{80 * ms, 80 * ms}, 350 * ms, 1000 * ms, true},
		"burst":   {[]time.Duration{200 * ms, 200 * ms}, 250 * ms, 250 * ms, true},
		"stall":   {[]time.Duration{ms, 700 * ms}, 250 * ms, 1000 * ms, true},
		"fits":    {[]time.Duration{200 * ms, ms, 200 * ms, ms, ms}, 250 * ms, 1000 * ms, false},
		"crawl":   {[]time.Duration{900 * ms, 900 * ms}, 600 * ms, 1000 * ms, true},
	} {
		p, now := paceAfter(c.laps...)
		p.join(now, now+c.newestLeft)
		if p.pass(now, now+c.left, 1) != c.passes {
			t.Errorf("%s: the waiter should pass: %v", name, c.passes)
		}
	}
}

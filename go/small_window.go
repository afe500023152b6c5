package pinion

// A congestion window for small raw writes, which no store refuses for load. Its size follows from
// Little's law: it is the number of writes that the store answers in a sixth of their timeout.
//
// tests/clients/rules.md has the rules, which all clients share.

import (
	"math"
	"time"
)

const (
	// Many clients send so many writes each before the first answer tells them of an overload.
	smallWindowFirst = 16
	// In a smaller window, writes share few packets and syncs.
	smallWindowEfficient = 24
	// A write should take one part in so many of its timeout.
	targetPart = 6
	// The bounds of the time without an end after which a probe is sent. After the longer one, the
	// writes in flight no longer count.
	probeAfterMin = 30 * time.Millisecond
	stuckAfter    = 500 * time.Millisecond
)

type smallWindow struct {
	size   float64
	probes int
	// The numbers of the newest writes that have started, have ended, and no longer count.
	started, ended, closed int
	// The latest latency, and the target of the latest write.
	latency, target time.Duration
	// For how long no write has ended, and whether one has since the last tick.
	still    time.Duration
	hasMoved bool
}

// A windowTicket is what the window knew when a write started.
type windowTicket struct {
	// The writes that counted then, with this one, are open.
	number, open int
	target       time.Duration
}

func (w *smallWindow) open() int { return w.started - w.closed }

func (w *smallWindow) slots() int { return int(math.Ceil(w.size)) + w.probes }

func (w *smallWindow) start(timeout time.Duration) windowTicket {
	w.started++
	w.target = timeout / targetPart
	return windowTicket{w.started, w.open(), w.target}
}

func (w *smallWindow) end(t windowTicket, took time.Duration, isDone bool) {
	// A write that a later one has overtaken has waited for something else than the store's queue.
	if t.number <= w.ended {
		return
	}
	if isDone {
		w.latency = took
		w.resize(t, t.number-w.ended, took)
	} else if took > t.target {
		// Its answer would have come later, by an unknown time.
		w.resize(t, 1, 2*took)
	}
	w.ended = t.number
	if isDone || t.number > w.closed {
		w.probes, w.hasMoved = 0, true
	}
	w.closed = clamp(t.number, w.closed, w.started)
}

// resize moves half of the way to the fitting size in a window's worth of answers.
func (w *smallWindow) resize(t windowTicket, answers int, latency time.Duration) {
	open := float64(t.open)
	fitting := open * float64(t.target) / float64(longer(latency, 1))
	share := func(size float64) float64 { return math.Min(float64(answers)/size, 1) / 2 }
	if latency > t.target {
		least := math.Min(w.size, smallWindowEfficient)
		if latency > t.target+t.target/4 {
			least = 1
		}
		size := math.Min(w.size, open)
		w.size = math.Max(size-math.Max(size-fitting, 0)*share(size), least)
	} else if 2*open >= w.size && fitting > w.size && w.size < pointCallsMax {
		w.size = math.Min(w.size+math.Min(fitting-w.size, w.size)*share(w.size), pointCallsMax)
	}
}

// beginTicks is called when writes begin to wait. It returns the time until the first tick.
func (w *smallWindow) beginTicks() time.Duration {
	w.still, w.hasMoved = 0, false
	return w.period()
}

func (w *smallWindow) period() time.Duration {
	return clamp(2*w.latency, probeAfterMin, stuckAfter)
}

// tick lets writes pass stuck ones, and returns the time until the next tick. Ticks are counted,
// so that a pause of this process is no stall.
func (w *smallWindow) tick() time.Duration {
	if w.hasMoved {
		return w.beginTicks()
	}
	if w.still += w.period(); w.still < stuckAfter {
		w.probes++
		return w.period()
	}
	w.closed, w.probes = w.started, 0
	if w.still >= w.target {
		return w.beginTicks()
	}
	// No write is late yet, so a long queue of stuck ones may pass quickly.
	w.size = math.Min(2*w.size, pointCallsMax)
	return w.period()
}

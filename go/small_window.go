package pinion

// A congestion window for small raw writes, which no store refuses for load. Its size follows from
// Little's law: it is the number of writes that the store answers in a sixth of their timeout.
//
// tests/clients/rules.md has the rules, which all clients share.

import (
	"math"
	"math/bits"
	"time"
)

const (
	// Many clients send so many writes each before the first answer tells them of an overload.
	smallWindowFirst = 16
	// In a smaller window, writes share few packets and syncs. So it lets them take so many times
	// their target.
	smallWindowEfficient = 24
	patientTargets       = 2.5
	// A write should take one part in so many of its timeout.
	targetPart = 6
	// No further write starts after a silence of the least latency and one part in so many of the
	// target. The waiters then leave together, which costs an overloaded store far less.
	silencePart = 4
	// The bounds of the time without an end after which a probe is sent. After the longer one, the
	// writes in flight no longer count.
	probeAfterMin = 30 * time.Millisecond
	stuckAfter    = 500 * time.Millisecond
)

type smallWindow struct {
	size float64
	// The slots beyond the size. A silence lowers them, and probes raise them.
	extra int
	// The numbers of the newest writes that have started, have ended, and no longer count.
	started, ended, closed int
	// The latest latency and the least one, and the target of the latest write.
	latency, fastest, target time.Duration
	// When the latest answer came, or a write started while none was open.
	heardAt time.Duration
	// For how many ticks no write has ended, and whether one has since the last tick.
	ticks    int
	hasMoved bool
}

// A windowTicket is what the window knew when a write started.
type windowTicket struct {
	// The writes that counted then, with this one, are open.
	number, open int
	target, at   time.Duration
}

func (w *smallWindow) open() int { return w.started - w.closed }

func (w *smallWindow) slots() int { return int(math.Ceil(w.size)) + w.extra }

func (w *smallWindow) start(now, timeout time.Duration) windowTicket {
	w.started++
	w.target = timeout / targetPart
	if w.open() == 1 {
		w.heardAt = now
	} else if now-w.heardAt > w.fastest+w.target/silencePart && w.open() < w.slots() {
		w.extra -= w.slots() - w.open()
	}
	return windowTicket{w.started, w.open(), w.target, now}
}

func (w *smallWindow) end(t windowTicket, took time.Duration, isDone bool) {
	// A write that a later one has overtaken has waited for something else than the store's queue.
	if t.number <= w.ended {
		return
	}
	if isDone {
		w.latency, w.heardAt = took, t.at+took
		if w.fastest == 0 || took < w.fastest {
			w.fastest = took
		}
		w.resize(t, t.number-w.ended, took)
	} else if took > t.target {
		// Its answer would have come later, by an unknown time.
		w.resize(t, 1, 2*took)
	}
	w.ended = t.number
	if isDone || t.number > w.closed {
		w.extra, w.hasMoved = 0, true
	}
	w.closed = clamp(t.number, w.closed, w.started)
}

// resize moves half of the way to the fitting size in a window's worth of answers.
func (w *smallWindow) resize(t windowTicket, answers int, latency time.Duration) {
	open := float64(t.open)
	target, patient := t.target, time.Duration(patientTargets*float64(t.target))
	if t.open <= smallWindowEfficient {
		target = patient
	}
	fitting := open * float64(target) / float64(longer(latency, 1))
	share := func(size float64) float64 { return math.Min(float64(answers)/size, 1) / 2 }
	if latency > target {
		least := math.Min(w.size, smallWindowEfficient)
		if latency > patient {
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
	w.ticks, w.hasMoved = 0, false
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
	w.ticks++
	still := time.Duration(w.ticks) * w.period()
	if still < stuckAfter {
		// The time between probes doubles.
		if bits.OnesCount(uint(w.ticks)) == 1 {
			w.extra++
		}
		return w.period()
	}
	fitting := float64(w.open()) * float64(w.target) / float64(2*still)
	w.closed, w.extra = w.started, 0
	if still >= w.target {
		// The stuck writes may still be in the store's queue, so few replace them.
		w.size = math.Max(math.Min(w.size, fitting), 1)
		return w.beginTicks()
	}
	// No write is late yet, so a long queue of stuck ones may pass quickly.
	w.size = math.Min(2*w.size, pointCallsMax)
	return w.period()
}

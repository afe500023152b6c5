package pinion

import (
	"math/bits"
	"testing"
	"time"
)

const (
	windowTimeout = 1800 * time.Millisecond
	windowTarget  = windowTimeout / targetPart
)

// fill starts as many writes as fit, and returns the last.
func (w *smallWindow) fill(timeout time.Duration) (last windowTicket) {
	for w.open() < w.slots() {
		last = w.start(0, timeout)
	}
	return last
}

func TestTheSmallWindowFollowsTheLatency(t *testing.T) {
	for _, it := range []struct {
		size   float64
		took   time.Duration
		isDone bool
		slots  int
	}{
		{16, time.Millisecond, true, 24},
		{500, time.Millisecond, true, pointCallsMax},
		{100, 2 * windowTarget, true, 75},
		{25, windowTarget * 6 / 5, true, 24},
		{25, 2 * windowTarget, true, 24},
		{16, windowTarget * 12 / 5, true, 17},
		{16, windowTarget * 9 / 2, true, 13},
		{1, windowTimeout, true, 1},
		{16, time.Millisecond, false, 16},
		{1.1, windowTimeout, false, 1},
	} {
		w := smallWindow{size: it.size}
		w.end(w.fill(windowTimeout), it.took, it.isDone)
		fixture{t: t}.equal([]int{w.slots(), w.open()}, []int{it.slots, 0})
	}
}

func TestOvertakenWritesAndAnEmptyWindowChangeNoSize(t *testing.T) {
	w := smallWindow{size: smallWindowFirst}
	first := w.start(0, windowTimeout)
	w.end(w.start(0, windowTimeout), time.Millisecond, true)
	w.end(first, windowTimeout, true)
	fixture{t: t}.equal([]int{w.slots(), w.open()}, []int{smallWindowFirst, 0})
}

func TestStuckWritesAreProbedAndThenSetAside(t *testing.T) {
	for timeout, slots := range map[time.Duration]int{windowTimeout: 7, time.Minute: 32} {
		w := smallWindow{size: smallWindowFirst}
		w.fill(timeout)
		for ticks := uint(1); ticks <= 16; ticks++ {
			w.tick()
			w.fill(timeout)
			fixture{t: t}.equal(w.open(), 16+bits.Len(ticks))
		}
		w.tick()
		fixture{t: t}.equal([]int{w.slots(), w.open()}, []int{slots, 0})
	}
}

func TestAfterASilenceWritesWaitForTheNextAnswer(t *testing.T) {
	w := smallWindow{size: smallWindowFirst}
	first := w.start(0, windowTimeout)
	w.start(windowTarget/5, windowTimeout)
	fixture{t: t}.equal(w.slots(), smallWindowFirst)
	w.start(windowTarget/3, windowTimeout)
	fixture{t: t}.equal(w.slots(), 3)
	w.end(first, windowTarget/2, true)
	w.start(windowTarget, windowTimeout)
	fixture{t: t}.equal(w.slots(), smallWindowFirst)
}

func TestGetsPassAFullWindowAndWritesPassStuckOnes(t *testing.T) {
	f := newFixture(t)
	q := f.admission.small
	for i := 0; i < smallWindowFirst; i++ {
		b := newBudget(background, patience)
		f.equal(f.admission.enterRawWrite(&b, 1), (*Error)(nil))
	}
	// No tick comes while the queue seems to be watched.
	q.isWatched = true
	f.fails(f.Put(within(t, 20*time.Millisecond), f.key("a"), nil), ErrTimedOut)
	f.fails(f.Delete(within(t, 20*time.Millisecond), f.key("a")), ErrTimedOut)
	f.equal(must(f.BatchGet(background, f.key("a"))), [][]byte{nil})
	q.isWatched = false
	f.crowd(2000, func(i int) error { return f.Put(background, f.key(i), nil) })
	f.equal(len(q.gate), smallGateSlots-q.slots())
}

package pinion

// An overloaded store refuses transactions, and each refusal costs it a part of a commit. So the
// client then lets fewer transactions begin, and the excess fails in its own queue.

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	slotsMin = 16
	// A refusal takes its own slot, and one part in so many of the free ones.
	freePart = 8
	// So many prompt transactions give one slot back.
	endsForSlot = 2
	// All slots come back after this time without a refusal or a late answer.
	withheldFor = 2 * time.Second
	// Late answers have other causes too, such as locks. They count only so long after a refusal.
	refusalHoldsFor = time.Minute
	// A first answer is late after one part in so many of the transaction's time.
	latePart = 4
	// The time of a commit has one part in so many of the average's weight.
	commitPart = 8
)

// A welcome says how the store has answered the first call of a transaction.
type welcome int

const (
	notAsked welcome = iota
	prompt
	late
	refused
)

// A concurrencyLimit lowers the bound of a gate, by keeping some of its slots occupied.
type concurrencyLimit struct {
	gate     gate
	withheld atomic.Int64
	// How long commits have lately taken, while slots were withheld.
	commitTime atomic.Int64

	mu        sync.Mutex
	ends      int
	timer     *time.Timer
	refusedAt time.Time
}

// leave ends a caller's stay in the gate. Only after a refusal is a late answer a sign of overload.
func (p *concurrencyLimit) leave(answer welcome) {
	if answer == refused || answer == late && p.withheld.Load() > 0 {
		p.withhold(answer == refused)
		return
	}
	p.gate.leave()
	if p.withheld.Load() == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ends++
	if p.ends%endsForSlot == 0 {
		p.giveBack(1)
	}
}

// withhold keeps the caller's slot, and a part of the free ones.
func (p *concurrencyLimit) withhold(isRefusal bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		p.timer = time.AfterFunc(withheldFor, p.giveAllBack)
	}
	if isRefusal {
		p.refusedAt = time.Now()
	}
	if time.Since(p.refusedAt) < refusalHoldsFor {
		p.timer.Reset(withheldFor)
	}
	if p.bound() <= slotsMin {
		p.gate.leave()
		return
	}
	p.withheld.Add(1)
	for more := (cap(p.gate) - len(p.gate)) / freePart; more > 0 && p.bound() > slotsMin; more-- {
		select {
		case p.gate <- struct{}{}:
			p.withheld.Add(1)
		default:
			return
		}
	}
}

// admitsCommit reports whether a commit should be sent, with so much left of the transaction's
// timeout. On an overloaded store it would otherwise end late, and with an unknown outcome.
func (p *concurrencyLimit) admitsCommit(left, timeout time.Duration) bool {
	took := time.Duration(p.commitTime.Load())
	return p.withheld.Load() == 0 || left >= clamp(took*3/2, 0, timeout/2)
}

// noteCommit may lose a concurrent note, which an average can spare.
func (p *concurrencyLimit) noteCommit(took time.Duration) {
	if p.withheld.Load() > 0 {
		average := p.commitTime.Load()
		// One commit that has waited for a key must not hold back the others.
		sample := clamp(int64(took), 0, 2*average+int64(tryTimeMin))
		p.commitTime.Store(average + (sample-average)/commitPart)
	}
}

// bound returns how many callers the gate admits now.
func (p *concurrencyLimit) bound() int { return cap(p.gate) - int(p.withheld.Load()) }

func (p *concurrencyLimit) giveAllBack() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.giveBack(cap(p.gate))
	p.commitTime.Store(0)
}

func (p *concurrencyLimit) giveBack(count int) {
	for ; count > 0 && p.withheld.Load() > 0; count-- {
		p.withheld.Add(-1)
		p.gate.leave()
	}
}

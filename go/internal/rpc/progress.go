package rpc

import "sync/atomic"

// progress counts the signs that the latest probe is queued behind the connection's own traffic.
// Later calls cannot keep it growing. The connection's mutex guards all but the atomic fields.
type progress struct {
	count atomic.Uint64
	// The write that carries the probe.
	probeWrite uint64
	// The first write after a later call has overtaken the probe, or 0.
	nextWrite uint64
	// A call of that write was answered too, so the probe's answer is in no queue.
	isPassed atomic.Bool
}

func (p *progress) noteProbe(write uint64) {
	p.probeWrite = write
	p.nextWrite = 0
	p.isPassed.Store(false)
}

// noteAnswer takes an answered question, and the number of the coming write.
func (p *progress) noteAnswer(q *question, write uint64) {
	switch {
	case p.isPassed.Load():
	case q.write <= p.probeWrite:
		if !q.isPing && !q.isProbe && !q.isHeld {
			p.count.Add(1)
		}
	case p.nextWrite == 0:
		p.nextWrite = write
	case q.write >= p.nextWrite:
		p.isPassed.Store(true)
	}
}

// notePiece notes a read that has ended within a message.
func (p *progress) notePiece() {
	if !p.isPassed.Load() {
		p.count.Add(1)
	}
}

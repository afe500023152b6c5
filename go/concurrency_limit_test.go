package pinion

import (
	"testing"
	"time"
)

func TestRefusalsLowerTheBoundUntilAllSlotsComeBack(t *testing.T) {
	p := concurrencyLimit{gate: make(gate, 100)}
	enter := func(count int) {
		for i := 0; i < count; i++ {
			p.gate <- struct{}{}
		}
	}
	expectBound := func(bound int) {
		t.Helper()
		if got := p.bound(); got != bound {
			t.Fatalf("the bound is %d, not %d", got, bound)
		}
	}
	enter(93)
	p.leave(late)
	expectBound(100)
	p.leave(refused)
	expectBound(98)
	for i := 0; i < endsForSlot; i++ {
		p.leave(prompt)
	}
	expectBound(99)
	for i := endsForSlot; i < 91; i++ {
		p.leave(late)
	}
	expectBound(slotsMin)
	p.giveAllBack()
	if len(p.gate) != 0 {
		t.Fatalf("%d places are lost", len(p.gate))
	}
}

func TestALateCommitIsHeldBackOnlyAfterARefusal(t *testing.T) {
	const timeout = time.Second
	p := concurrencyLimit{gate: make(gate, 100)}
	expect := func(left time.Duration, isAdmitted bool) {
		t.Helper()
		if p.admitsCommit(left, timeout) != isAdmitted {
			t.Fatalf("with %v left, a commit should be admitted: %v", left, isAdmitted)
		}
	}
	noteCommits := func(took time.Duration) {
		for i := 0; i < 10*commitPart; i++ {
			p.noteCommit(took)
		}
	}
	noteCommits(100 * time.Millisecond)
	expect(time.Millisecond, true)
	p.gate <- struct{}{}
	p.leave(refused)
	p.noteCommit(time.Minute)
	expect(20*time.Millisecond, true)
	noteCommits(100 * time.Millisecond)
	expect(100*time.Millisecond, false)
	expect(200*time.Millisecond, true)
	noteCommits(timeout)
	expect(timeout/2, true)
	p.giveAllBack()
	expect(time.Millisecond, true)
}

package pinion

import "testing"

func TestRefusalsLowerTheBoundUntilAllPlacesComeBack(t *testing.T) {
	p := places{gate: make(gate, 100)}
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
	for i := 0; i < endsForPlace; i++ {
		p.leave(prompt)
	}
	expectBound(99)
	for i := endsForPlace; i < 91; i++ {
		p.leave(late)
	}
	expectBound(placesMin)
	p.giveAllBack()
	if len(p.gate) != 0 {
		t.Fatalf("%d places are lost", len(p.gate))
	}
}

package pinion

import (
	"math/rand"
	"testing"
)

func TestAnEstimateCountsRawAndTransactionalKeys(t *testing.T) {
	f := newFixture(t)
	const count = 50
	value := make([]byte, 10_000)
	for i := 0; i < count; i++ {
		rand.Read(value)
		f.ok(f.Put(background, f.key(i), value))
		must(f.AtomicWrite(background, OpPut(f.key(i), value)))
	}
	usage := must(f.Estimate(background, Prefix(f.prefix)))
	written := uint64(2 * count * len(value))
	isNear := written*3/4 < usage.Bytes && usage.Bytes < 2*written
	if !usage.IsComplete || usage.Keys == 0 || !isNear {
		t.Fatalf("the estimate of %d bytes is %+v", written, usage)
	}
	f.equal(must(f.Estimate(background, Range{"a", "a"})), Usage{IsComplete: true})
	f.fails(errorOf(f.Estimate(background, Range{"b", "a"})), ErrInvalidArgument)
}

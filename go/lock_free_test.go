package pinion

import (
	"sync/atomic"
	"testing"
)

func TestLockFreePassesLockedAndWrittenKeys(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"a", "b", "c", "d"} {
		must(f.AtomicWrite(background, OpPut(f.key(name), nil)))
	}
	f.owning(f.key("a"))
	tx, all := must(f.Begin(background)), Prefix(f.prefix)
	f.fails(errorOf(tx.LockFree(all, 0)), ErrInvalidArgument)
	f.fails(errorOf(tx.LockFree(all, getKeysMax+1)), ErrInvalidArgument)
	f.fails(errorOf(tx.LockFree(Range{Start: "b", End: "a"}, 1)), ErrInvalidArgument)
	f.equal(must(tx.LockFree(Range{Start: f.key("c"), End: f.key("c")}, 1)), []KeyValue{})
	tx.Delete(f.key("b"))
	f.equal(must(tx.LockFree(all, 1)), []KeyValue{{f.key("c"), []byte{}}})
	f.equal(must(tx.LockFree(all, getKeysMax)), []KeyValue{{f.key("d"), []byte{}}})
	f.fails(errorOf(must(f.Begin(background)).LockWithin(0, f.key("c"))), ErrLockHeld)
	must(tx.Commit())
	f.fails(errorOf(tx.LockFree(all, 1)), ErrClosed)
}

func TestConsumersOfAQueueDoEachJobOnce(t *testing.T) {
	f := newFixture(t)
	const jobs = 20
	for i := 0; i < jobs; i++ {
		must(f.AtomicWrite(background, OpPut(f.key(100+i), []byte("job"))))
	}
	var done atomic.Int64
	f.crowd(4, func(int) error {
		for {
			var taken []KeyValue
			_, err := f.Transact(background, func(tx *Txn) (err error) {
				taken, err = tx.LockFree(Prefix(f.prefix), 1)
				for _, job := range taken {
					tx.Delete(job.Key)
				}
				return err
			})
			if err != nil || len(taken) == 0 {
				return err
			}
			done.Add(1)
		}
	})
	f.equal(done.Load(), int64(jobs))
	f.equal(f.pairs(f.Snapshot().Scan(background, Prefix(f.prefix))), "")
}

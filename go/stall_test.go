package pinion

import (
	"testing"
	"time"
)

func TestOpenTransactionsDoNotKeepOthersOut(t *testing.T) {
	f := alone(t)
	open := make([]*Txn, 2*transactionsMax+1)
	f.crowd(len(open), func(i int) (err error) {
		if open[i], err = f.Begin(background); err != nil {
			return err
		}
		return errorOf(open[i].Get(f.key(i)))
	})
	// The transactions are on several connections, whose commits must stay in order.
	var latest Timestamp
	for i := 0; i < len(open); i += 100 {
		open[i].Put(f.key(i), nil)
		committed := must(open[i].Commit())
		f.equal(committed > latest, true)
		latest = committed
	}
	for _, tx := range open {
		tx.Rollback()
	}
	f.equal(len(f.admission.transactions), 0)
	f.equal(f.admission.stalls[f.admission.transactions].asideCount.Load(), int64(0))
}

// The store has capacity for a transaction only on the connection for which it has waited.
func TestATransactionThatWasSetAsideWaitsAgainBeforeItBegins(t *testing.T) {
	f := alone(t)
	open := make([]*Txn, transactionsMax+100)
	for i := range open {
		open[i] = must(f.Begin(background))
	}
	f.crowd(len(open), func(i int) error { return errorOf(open[i].Get(f.key(i))) })
}

func TestWatchersThatTakeTurnsStayWellWithinTheTimeout(t *testing.T) {
	f := newFixture(t)
	watcher := must(f.Watch(background, Prefix(f.prefix)))
	f.timeout = 2 * time.Second
	f.polls.Add(10*watchCallsMax - 1)
	f.eventually(func() bool {
		_, err := watcher.next(background, durationMax)
		return err == nil
	})
	f.equal(watcher.params.WaitMs <= 50, true)
}

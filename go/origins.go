package pinion

// A lease's id and a transaction's name are plain values, which a program may pass back at any
// time. So the client remembers the cluster of those that it has handed out.

import (
	"sync"

	"pinion.invalid/pinion/internal/generated"
)

// A ledger has at least so many of its latest entries, and at most twice as many.
const ledgerEntriesMin = 8192

type origins struct {
	// By the id of a lease, and by the start of a transaction.
	leases, transactions ledger
}

// check refuses parameters that name something of an earlier cluster.
func (o *origins) check(params any, now *cluster) *Error {
	if !now.isFollowed {
		return nil
	}
	outcome, ok := params.(*generated.TxnOutcomeRequest)
	if ok && o.transactions.isForeign(outcome.StartTs, now) {
		return errClusterLeft
	}
	for _, id := range leasesOf(params) {
		if o.leases.isForeign(id, now) {
			return leftBehind(LeaseID(id))
		}
	}
	return nil
}

func leftBehind(id LeaseID) *Error {
	return leaseEnded(id, "is of a cluster that the client has left")
}

// leasesOf returns the leases that parameters name, and may add zeros.
func leasesOf(params any) (ids []uint64) {
	var mutations []generated.TxnMutation
	switch params := params.(type) {
	case *generated.TxnLeaseRequest:
		ids = append(ids, params.Revoke, params.Describe)
		ids = append(ids, params.KeepAlive...)
		if params.Line != nil {
			ids = append(ids, params.Line.Waiting...)
			ids = append(ids, params.Line.Leaving...)
		}
	case *generated.TxnAtomicWriteRequest:
		mutations = params.Mutations
	case *generated.TransactionWriteParams:
		mutations = params.Mutations
	}
	for i := range mutations {
		if leased := mutations[i].PutLeased; leased != nil {
			ids = append(ids, leased.Lease)
		} else if mutations[i].DemandLease != 0 {
			ids = append(ids, mutations[i].DemandLease)
		}
	}
	return ids
}

// A ledger remembers where numbers come from.
type ledger struct {
	mu            sync.Mutex
	recent, older map[uint64]*cluster
}

func (l *ledger) note(number uint64, origin *cluster) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.recent == nil || len(l.recent) >= ledgerEntriesMin {
		l.older = l.recent
		l.recent = map[uint64]*cluster{}
	}
	l.recent[number] = origin
}

func (l *ledger) isForeign(number uint64, now *cluster) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	origin := l.recent[number]
	if origin == nil {
		origin = l.older[number]
	}
	return origin != nil && origin != now
}

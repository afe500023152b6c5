package pinion

// With discovery, a client learns of each change of the cluster's stores. It does so even while it
// is idle, because all of them may be replaced meanwhile. One call always waits on the current link
// for a change of the list (long polling).

import (
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
)

const (
	// How long a store holds the call. A store that falls silent is noticed after this time.
	discoveryWait = 5 * time.Second
	// The pause between two calls. It doubles, up to the wait, while no store serves for long.
	discoveryPauseMin = 50 * time.Millisecond
	// How often a store is asked that denies the call.
	discoveryPollPeriod = 20 * time.Second
)

// discovery is guarded by the mutex of the stores.
type discovery struct {
	// This never changes, and needs no mutex.
	isOn bool
	// The latest pause before an attempt to reconnect.
	pause time.Duration
}

// discover learns the stores on a link, as long as that takes calls.
func (s *stores) discover(l *link) {
	var admin rpc.Target
	var version uint64
	for hasAdmin := false; l.isUsable(); {
		var failure *rpc.Failure
		if !hasAdmin {
			failure = l.conn.Do(s.ctx, &rpc.Call{
				Target: l.pinion, Method: generated.MethodPinionAdmin, Import: &admin,
				Deadline: rpc.Now() + l.failover, IsUrgent: true, IsBackground: true,
			})
			hasAdmin = failure == nil
		}
		var results generated.AdminStoresAnswer
		if hasAdmin {
			params := generated.AdminStoresParams{
				KnownVersion: version, WaitMs: uint32(discoveryWait.Milliseconds()),
			}
			failure = l.conn.Do(s.ctx, &rpc.Call{
				Target: admin, Method: generated.MethodAdminStores,
				Params: &params, Results: &results, Wait: discoveryWait,
				Deadline: rpc.Now() + discoveryWait + l.failover, IsUrgent: true, IsBackground: true,
			})
		}
		pause := discoveryPauseMin
		switch {
		case isDenied(failure):
			pause = discoveryPollPeriod
		case failure != nil || results.Refusal() != nil:
			// An idle client has no other call that would take it away from this store.
			l.conn.CloseIfUnused()
			pause = discoveryWait
		default:
			s.learn(l, results.Stores)
			version = results.Version
		}
		if !sleep(s.ctx, about(pause)) {
			return
		}
	}
}

// learn keeps the earlier stores if the list names none.
func (s *stores) learn(l *link, records []generated.AdminStoreRecord) {
	var learned []learnedStore
	for _, record := range records {
		if !record.Removed && len(record.Addresses) > 0 && isAddress(string(record.Addresses[0])) {
			learned = append(learned, learnedStore{record.Id, string(record.Addresses[0])})
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(learned) > 0 && !l.cluster.isLeft.Load() {
		s.order.learn(learned)
	}
}

// reconnect replaces a current link that has ended, unless a call does so first. It follows no
// other cluster.
func (s *stores) reconnect(ended *link) {
	isNeeded := func() bool { return s.current.Load() == ended && s.ctx.Err() == nil }
	hasLasted := rpc.Now()-ended.openedAt >= discoveryWait
	for ; isNeeded(); hasLasted = false {
		if !sleep(s.ctx, about(s.nextReconnectPause(hasLasted))) || !isNeeded() {
			return
		}
		s.mu.Lock()
		r := s.raceAfter(ended, durationMax)
		s.mu.Unlock()
		r.probes = true
		l, _ := r.run(s.ctx)
		if l == nil {
			continue
		}
		s.mu.Lock()
		if isNeeded() && s.attempt == nil {
			s.failure, s.pause = nil, 0
			s.failOver(l)
		} else {
			l.close()
		}
		s.mu.Unlock()
	}
}

func (s *stores) nextReconnectPause(isFirst bool) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isFirst {
		s.discovery.pause = 0
	}
	s.discovery.pause = clamp(2*s.discovery.pause, discoveryPauseMin, discoveryWait)
	return s.discovery.pause
}

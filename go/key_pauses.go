package pinion

// The pause of a key whose lock has too long a queue. During it, the client has no more
// transactions at that key than the store has accepted, and refuses further ones by itself.

import (
	"sync"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	queueTooLong  = "queueTooLong"
	keyPauseMax   = time.Second
	pausedKeysMax = 1024
	// As at the store, a refusal takes one part in so many of the time left, up to a bound. That
	// slows a program which begins the next transaction at once.
	refusalDelayPart = 16
	refusalDelayMax  = 100 * time.Millisecond
)

type keyPauses struct {
	mu sync.Mutex
	// By key, the transactions whose first step waits for it or holds it.
	inFlight map[string]int
	paused   map[string]keyPause
}

type keyPause struct {
	refusal *Error
	bound   int
	// The timeout is that of the refused transaction.
	end, timeout time.Duration
}

// enter counts a transaction, or returns the store's refusal if it may be refused and the key's
// pause holds it back.
func (k *keyPauses) enter(key string, timeout time.Duration, mayBeRefused bool) *Error {
	k.mu.Lock()
	defer k.mu.Unlock()
	p, isPaused := k.paused[key]
	// A transaction with much more time may fit the queue.
	if isPaused && mayBeRefused && timeout <= 2*p.timeout && k.inFlight[key] >= p.bound &&
		rpc.Now() < p.end {
		return p.refusal
	}
	k.inFlight[key]++
	return nil
}

func (k *keyPauses) leave(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inFlight[key]--; k.inFlight[key] == 0 {
		delete(k.inFlight, key)
	}
}

// noteRefusal pauses the key of the refusal. The refused transaction must have left.
func (k *keyPauses) noteRefusal(refusal *Error, timeout time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := rpc.Now()
	delete(k.paused, refusal.Key)
	if len(k.paused) >= pausedKeysMax {
		for key, p := range k.paused {
			if now >= p.end {
				delete(k.paused, key)
			}
		}
	}
	if len(k.paused) < pausedKeysMax {
		end := now + jitter(clamp(timeout, 0, keyPauseMax))
		k.paused[refusal.Key] = keyPause{refusal, k.inFlight[refusal.Key], end, timeout}
	}
}

// enterKey counts the transaction at the smallest key of its first step, unless that is paused.
func (s *session) enterKey(key string, wait *lockWait) *Error {
	s.leaveKey()
	b := &s.budget
	refusal := s.client.admission.keys.enter(key, b.timeout, !s.isRetry && !wait.isLimited)
	if refusal == nil {
		s.lockedKey = &key
		return nil
	}
	// The transaction has failed, so others may have its slot during the delay.
	b.leave()
	if !sleep(b.ctx, clamp(b.left()/refusalDelayPart, 0, refusalDelayMax)) {
		return ended(b.ctx.Err(), "after this error: "+refusal.message)
	}
	return refusal
}

// noteLockError ends the count of a transaction that does not get its key, and may pause a key.
func (s *session) noteLockError(err *Error, isFirstStep bool) {
	if isFirstStep || err.Code == queueTooLong {
		s.leaveKey()
	}
	if err.Code == queueTooLong {
		s.client.admission.keys.noteRefusal(err.because(err.cause), s.budget.timeout)
	}
}

// leaveKey may be repeated.
func (s *session) leaveKey() {
	if s.lockedKey != nil {
		s.client.admission.keys.leave(*s.lockedKey)
		s.lockedKey = nil
	}
}

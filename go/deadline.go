package pinion

import (
	"context"
	"math"
	"math/rand"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	pauseMin = 4 * time.Millisecond
	pauseMax = 250 * time.Millisecond
	// A store may ask for a longer pause, but its user's limit may be raised meanwhile.
	retryAfterMax = time.Second
	// A try with less time would probably turn a definite refusal into an unknown outcome.
	tryTimeMin = 50 * time.Millisecond
	// The store gives up this much earlier than the caller, or by a twentieth of the time. Its
	// answer may then still say that a write was not done.
	answerTimeMax = 100 * time.Millisecond
	// Sums of times up to this one cannot overflow.
	durationMax = 100 * 365 * 24 * time.Hour
)

// A budget is the time that all tries of a call or of a transaction share.
type budget struct {
	ctx context.Context
	// A value of rpc.Now, and no later than the context's deadline.
	deadline time.Duration
	// The whole time, from the beginning to the deadline.
	timeout time.Duration
	pause   time.Duration
	// Where the call has entered last.
	permit permit
	// It counts a transaction or an atomic write as in flight.
	place place
	// The call's place in the window of large writes, or nil.
	large *largeWrite
	// The call's place in the window of small writes.
	small smallWrite
	// The cluster that has served a call of the budget, or nil. Later calls go to no other.
	cluster *cluster
	// The caller asks for the outcome of a lost commit, so it need not wait on a silent link.
	asksOutcome bool
}

// newBudget ends with the context's deadline if there is one, and otherwise after the timeout.
func newBudget(ctx context.Context, timeout time.Duration) budget {
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	timeout = clamp(timeout, 0, durationMax)
	return budget{ctx: ctx, deadline: rpc.Now() + timeout, timeout: timeout}
}

// budgetWithin ends with the context or after the timeout, whichever comes first.
func budgetWithin(ctx context.Context, timeout time.Duration) budget {
	whole := newBudget(ctx, timeout)
	return whole.within(timeout)
}

func (b *budget) within(timeout time.Duration) budget {
	now := rpc.Now()
	deadline := clamp(now+timeout, 0, b.deadline)
	timeout = longer(deadline-now, 0)
	return budget{ctx: b.ctx, deadline: deadline, timeout: timeout, cluster: b.cluster}
}

// in returns a budget for the calls of something that belongs to a cluster, or to none yet.
func (b budget) in(c *cluster) budget {
	b.cluster = c
	return b
}

// leave gives up the call's permit and its place, if it has them.
func (b *budget) leave() {
	b.place.leave(b)
	if b.large != nil {
		b.large.leave(b.permit, b.deadline)
		b.large = nil
		b.permit = permit{}
	}
	b.permit.leave(b.deadline)
	b.small.leave()
}

// tryTime returns the time without which no further try begins.
func (b *budget) tryTime() time.Duration {
	if b.large != nil {
		return longer(b.large.needed, tryTimeMin)
	}
	return tryTimeMin
}

func (b *budget) began() time.Duration { return b.deadline - b.timeout }

func (b *budget) left() time.Duration { return b.deadline - rpc.Now() }

// check returns an error if a call must not be sent any more.
func (b *budget) check(now time.Duration) *Error {
	// Err takes a lock that all callers with this context share.
	select {
	case <-b.ctx.Done():
		return ended(b.ctx.Err(), "before the call was sent")
	default:
	}
	if now >= b.deadline {
		return ended(context.DeadlineExceeded, "before the call was sent")
	}
	return nil
}

// timeoutMs returns the time for the store. It is never 0, which has another meaning.
func (b *budget) timeoutMs(now time.Duration) uint32 {
	left := b.deadline - now
	left -= answerTime(left)
	return uint32(clamp(left.Milliseconds(), 1, math.MaxUint32))
}

// answerTime returns how much earlier than its caller the store gives up a call with so much time.
func answerTime(left time.Duration) time.Duration { return clamp(left/20, 0, answerTimeMax) }

// isNear reports whether the next backOff may find no time for another try.
func (b *budget) isNear() bool { return b.left() < b.pause+tryTimeMin+b.tryTime() }

// backOff pauses after a failed try. It returns the call's error if there can be no other try.
func (b *budget) backOff(last *Error) *Error {
	b.pause = clamp(2*b.pause, pauseMin, pauseMax)
	pause := clamp(last.retryAfter, jitter(b.pause), retryAfterMax)
	if b.left() < pause+b.tryTime() {
		return last.because(context.DeadlineExceeded)
	}
	if !sleep(b.ctx, pause) {
		return ended(b.ctx.Err(), "after this error: "+last.message)
	}
	return nil
}

func jitter(pause time.Duration) time.Duration {
	// Before Go 1.20, all processes draw the same numbers unless the program sets a seed.
	random := time.Duration(rand.Int63() ^ time.Now().UnixNano()&math.MaxInt32)
	return pause - random%(pause/2+1)
}

// sleep reports whether the time has passed before the context has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func clamp[T ~int | ~int64](value, low, high T) T {
	if value > high {
		value = high
	}
	if value < low {
		return low
	}
	return value
}

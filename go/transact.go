package pinion

import (
	"context"
	"strings"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

// A store that hangs or is cut off takes all of a transaction's time, although others can answer.
const outcomeTimeMin = 2 * time.Second

// Transact runs a function in a transaction, commits if it returns nil, and returns the commit's
// timestamp. An error of the function rolls the transaction back, and is returned as it is.
//
// The function runs again after a conflict or the loss of a store, so it should have no other
// effects. After a conflict the store first waits for the keys that were used. If a commit
// gets no answer, the client asks for its outcome, and returns [ErrUndetermined] only if no store
// can tell in time.
//
// The function may run other transactions. If other goroutines do that, give them [Txn.Context].
//
// It takes [WithSerializable], [WithStrict], [WithPessimistic] and [WithReplicas].
func (c *Client) Transact(
	ctx context.Context, function func(tx *Txn) error, opts ...Option,
) (Timestamp, error) {
	committed, failure, err := c.transact(newBudget(ctx, c.timeout), function, opts)
	c.notices.noteResult(failure)
	return committed, err
}

// transact returns the transaction's own failure, and the error for the caller.
func (c *Client) transact(
	b budget, function func(*Txn) error, opts []Option,
) (Timestamp, *Error, error) {
	s, refusal := c.newSession(b, "Transact", opts)
	if refusal != nil {
		return 0, refusal, refusal
	}
	defer s.close()
	s.asksOutcome = true
	for {
		committed, failure, err := newTxn(s).run(function)
		if failure == nil || !failure.Retryable || failure.isOverload {
			return committed, failure, err
		}
		if failure = s.prepareRetry(failure); failure != nil {
			return 0, failure, failure
		}
	}
}

// run makes one attempt. It returns the transaction's own failure, and the error for the caller.
func (tx *Txn) run(function func(*Txn) error) (committed Timestamp, failure *Error, err error) {
	// The function may panic, and may have given the transaction to goroutines that outlive it.
	defer tx.leaveSession()
	if failure = tx.session.budget.check(rpc.Now()); failure != nil {
		return 0, failure, failure
	}
	if err = callFunction(function, tx); err == nil {
		tx.lockForCommit()
	} else {
		tx.mu.Lock()
	}
	defer tx.mu.Unlock()
	failure = tx.check()
	tx.hasEnded = true
	if err != nil {
		return 0, failure, err
	}
	if failure == nil {
		committed, failure = tx.commit()
	}
	if failure.isAny(ErrUndetermined) {
		committed, failure = tx.findOut(failure)
	}
	return committed, failure, failure.public()
}

// findOut asks for the outcome of a commit in doubt.
func (a *attemptState) findOut(doubt *Error) (Timestamp, *Error) {
	s := a.session
	s.release()
	// A transaction that changes nothing can run again in any case.
	if a.name.Key != "" {
		if !a.name.isKnown() {
			return 0, doubt
		}
		b := budgetWithin(s.budget.ctx, clamp(s.budget.left(), outcomeTimeMin, durationMax))
		b.cluster = s.budget.cluster
		committed, err := s.client.outcome(&b, nil, a.name)
		if err != nil && b.ctx.Err() != nil {
			return 0, doubt.because(b.ctx.Err())
		}
		if err != nil {
			return 0, doubt
		}
		if committed != 0 {
			return committed, nil
		}
	}
	_, why, _ := strings.Cut(doubt.message, ": ")
	return 0, newError(ErrUnavailable, "the transaction has changed nothing: %s", why)
}

package pinion

// The holds that keep snapshots readable beyond the retention.

import (
	"context"
	"hash/maphash"
	"time"

	"pinion.invalid/pinion/internal/generated"
)

// The pause after a renewal that has failed.
const holdRetryAfter = 500 * time.Millisecond

// A hold is renewed by a goroutine, until it is stopped or the client is closed.
type hold struct {
	client  *Client
	cluster *cluster
	id, at  uint64
	stop    context.CancelFunc
	stopped chan struct{}
}

// HoldSnapshot returns a snapshot that stays readable beyond the retention, for a long scan. The
// client renews its hold until [Snapshot.Release] or [Client.Close]. If the program dies, the hold
// ends within a minute. The options are those of [Client.Snapshot].
//
// The hold also ends when the snapshot is an hour old, unless an administrator has raised the
// cluster's setting hold_max. Reads then fail with [ErrTooOld].
func (c *Client) HoldSnapshot(ctx context.Context, opts ...Option) (*Snapshot, error) {
	s := c.Snapshot(opts...)
	if s.err != nil {
		return nil, s.err
	}
	// Each Hash has a random seed.
	h := &hold{client: c, cluster: s.cluster.Load(), id: new(maphash.Hash).Sum64(), at: s.at.Load()}
	renewAfter, err := h.send(ctx, c.admission.point, false)
	if err != nil {
		return nil, err
	}
	s.cluster.Store(h.cluster)
	s.at.Store(h.at)
	s.hold.Store(h)
	var renewing context.Context
	renewing, h.stop = context.WithCancel(c.ctx)
	h.stopped = make(chan struct{})
	go h.renew(renewing, renewAfter)
	return s, nil
}

// Release ends the hold of a snapshot from [Client.HoldSnapshot], and otherwise does nothing. After
// an error, the hold ends by itself within a minute.
func (s *Snapshot) Release(ctx context.Context) error {
	h := s.hold.Swap(nil)
	if h == nil {
		return nil
	}
	h.stop()
	<-h.stopped
	_, err := h.send(ctx, h.client.admission.point, true)
	return err.public()
}

func (h *hold) renew(ctx context.Context, pause time.Duration) {
	defer close(h.stopped)
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		// A renewal must not wait behind a crowd of reads.
		pause, err := h.send(ctx, nil, false)
		if err.isAny(ErrTooOld) {
			return
		}
		timer.Reset(pause)
	}
}

// send takes, renews or releases the hold, and returns the time until the next renewal.
func (h *hold) send(ctx context.Context, g gate, releases bool) (time.Duration, *Error) {
	params := &generated.TxnHoldRequest{Id: h.id, ReadTs: h.at, Release: releases}
	var results generated.TxnHoldAnswer
	r := txnRequest(generated.MethodTxnHold, reads, params, &params.Header, &results)
	b := newBudget(ctx, h.client.timeout).in(h.cluster)
	if _, err := h.client.ask(&b, g, r); err != nil {
		return holdRetryAfter, err
	}
	h.cluster, h.at = b.cluster, results.Held.ReadTs
	return clamp(milliseconds(results.Held.RenewAfterMs), holdRetryAfter, durationMax), nil
}

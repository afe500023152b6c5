package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pinion.invalid/pinion"
)

func (a *adapter) lockInSession(
	ctx context.Context, label, name string, wait time.Duration,
) ([]string, error) {
	session := pinion.WithLease(a.lease.Load().ID())
	lock, err := a.client.Load().Lock(ctx, name, session, pinion.WithWait(wait))
	if errors.Is(err, pinion.ErrLockHeld) {
		return []string{"held"}, nil
	}
	if err != nil {
		return nil, err
	}
	a.sessionLocks.Store(label, lock)
	return []string{fmt.Sprint(lock.Fence())}, nil
}

// sessionLock returns the lock with a label, or nil.
func (a *adapter) sessionLock(label string) *pinion.Lock {
	stored, _ := a.sessionLocks.Load(label)
	lock, _ := stored.(*pinion.Lock)
	return lock
}

func (a *adapter) useSessionLock(ctx context.Context, request, label string, args []string) error {
	lock := a.sessionLock(label)
	switch {
	case request == "session-proclaim":
		return lock.Proclaim(ctx, toBytes(args[0]))
	case request == "session-lost":
		<-lock.Done()
	case lock != nil:
		a.sessionLocks.Delete(label)
		return lock.Unlock(ctx)
	}
	return nil
}

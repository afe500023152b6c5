package pinion

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// The classes of errors, for [errors.Is]. After any error but ErrUndetermined, an atomic write has
// changed nothing.
//
// If a call ends with its context, or its time runs out, the error also matches [context.Canceled]
// or [context.DeadlineExceeded]. So test for ErrUndetermined first.
var (
	// ErrUndetermined says that a write or a commit may or may not take effect, even later. The
	// client has not sent it again.
	ErrUndetermined error = &class{name: "undetermined"}
	// ErrUnavailable says that no store was reachable, or that it was busy or found no leader.
	ErrUnavailable error = &class{name: "unavailable"}
	// ErrTimedOut says that the deadline has passed, and that nothing was changed.
	ErrTimedOut error = &class{"timed out", context.DeadlineExceeded}
	// ErrConflict says that another transaction was in the way.
	ErrConflict error = &class{name: "conflict"}
	// ErrDeadlock is an ErrConflict: the transaction has waited for a lock in a cycle.
	ErrDeadlock error = &class{"deadlock", ErrConflict}
	// ErrConditionFailed says that the condition on the error's Key does not hold.
	ErrConditionFailed error = &class{name: "condition failed"}
	// ErrNotANumber says that a computed change needs a number, and the Key has another value.
	ErrNotANumber error = &class{name: "not a number"}
	// ErrOutOfBounds says that an addition would take the number of the Key out of its bounds.
	ErrOutOfBounds error = &class{name: "out of bounds"}
	// ErrLeaseEnded says that a lease has ended or was never granted, or that a lock is lost.
	ErrLeaseEnded error = &class{name: "lease ended"}
	// ErrLeaseForeign says that a lease is another user's.
	ErrLeaseForeign error = &class{name: "lease of another user"}
	// ErrLockHeld says that a lock still has a holder or earlier waiters after the wait. It is
	// also the error of [Txn.LockWithin], with the Code "waitLimit".
	ErrLockHeld error = &class{name: "lock held"}
	// ErrInvalidArgument says that an argument or an option is not valid.
	ErrInvalidArgument error = &class{name: "invalid argument"}
	// ErrTooLarge is an ErrInvalidArgument: a key, a value or a call exceeds its limit.
	ErrTooLarge error = &class{"too large", ErrInvalidArgument}
	// ErrBatchSpansRegions is an ErrInvalidArgument: an atomic batch has keys of several regions.
	ErrBatchSpansRegions error = &class{"batch spans regions", ErrInvalidArgument}
	// ErrPermissionDenied says that the store refuses the credentials, or that a right is missing.
	ErrPermissionDenied error = &class{name: "permission denied"}
	// ErrTLS says that the folder of certificates is wrong, or that TLS fails with every store.
	ErrTLS error = &class{name: "TLS failed"}
	// ErrWatchLost says that a watch cannot resume. Begin a new one, and scan the range.
	ErrWatchLost error = &class{name: "watch lost"}
	// ErrClosed says that the client is closed, or that the transaction has ended.
	ErrClosed error = &class{name: "closed"}
	// ErrStore is any other failure of a store, such as a full disk. See the error's Kind.
	ErrStore error = &class{name: "store failed"}
	// ErrTooOld is an ErrStore: a timestamp is older than the retention.
	ErrTooOld error = &class{"too old", ErrStore}
	// ErrProtocol is an ErrStore: an answer is malformed.
	ErrProtocol error = &class{"malformed answer", ErrStore}
)

type class struct {
	name   string
	parent error
}

func (c *class) Error() string { return "pinion: " + c.name }
func (c *class) Unwrap() error { return c.parent }

// Error is the type that [errors.As] finds in all errors of this package.
type Error struct {
	// Kind is the error's name in the schemas, such as "diskFull", if a store has sent it.
	Kind string
	// Code tells cases of one kind apart, such as "keyTooLarge". Most errors have none.
	Code string
	// Quota names the exceeded quota, if one has refused the write. Kind is then "diskFull".
	Quota string
	// Key is the key of a conflict, a condition, a computed change or a lock.
	Key string
	// Lease is the lease that has ended or is another user's.
	Lease LeaseID
	// Txn names the transaction of an undetermined commit, for [Client.Outcome]. It is zero for an
	// atomic write, and if no key was changed.
	Txn TxnName
	// Retryable says that nothing was changed, and that a new call or transaction may succeed.
	Retryable bool

	message string
	class   error
	// A context's error, ErrProtocol, or nil.
	cause error
	// The pause that a busy store has asked for.
	retryAfter time.Duration
	// An overloaded store has refused the work, which the client does not try again.
	isOverload bool
	// The store that has left an outcome unknown, if there is one.
	address string
}

func (e *Error) Error() string { return "pinion: " + e.message }

// Is reports whether the error belongs to a class.
func (e *Error) Is(target error) bool { return errors.Is(e.class, target) }

// Unwrap returns the context's error if that has ended the call, or ErrProtocol, or nil.
func (e *Error) Unwrap() error { return e.cause }

func newError(class error, format string, arguments ...any) *Error {
	message := fmt.Sprintf(format, arguments...)
	return &Error{message: message, class: class, Retryable: class == ErrUnavailable}
}

func invalid(format string, arguments ...any) *Error {
	return newError(ErrInvalidArgument, format, arguments...)
}

// ended converts the error of a context that has ended before anything was changed.
func ended(cause error, when string) *Error {
	if cause == context.DeadlineExceeded {
		return newError(ErrTimedOut, "the deadline has passed %s", when).because(cause)
	}
	return newError(cause, "the call was canceled %s", when).because(cause)
}

// because returns a copy with a cause. Several callers may share the original.
func (e *Error) because(cause error) *Error {
	copied := *e
	copied.cause = cause
	return &copied
}

// public keeps a nil pointer from becoming an error that is not nil.
func (e *Error) public() error {
	if e == nil {
		return nil
	}
	return e
}

// isAny reports whether there is an error, and it belongs to one of the classes.
func (e *Error) isAny(classes ...error) bool {
	for _, class := range classes {
		if e != nil && e.Is(class) {
			return true
		}
	}
	return false
}

// isTransient reports whether nothing was changed, and the same call may succeed later.
func (e *Error) isTransient() bool {
	// A call has waited for its deadline because the client's cluster may return at some address.
	mayReturn := e != nil && e.Code == clusterNotMatch && e.cause == context.DeadlineExceeded
	return mayReturn || e.isAny(ErrUnavailable, ErrTimedOut, ErrConflict)
}

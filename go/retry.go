package pinion

// This file converts the stores' refusals into errors, and decides whether a write may be done. It
// follows the tables of docs/clients/your-own.md.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
	"pinion.invalid/pinion/internal/wire"
)

// An effect is what a call changes. The meaning of its errors depends on that.
type effect uint8

const (
	reads effect = iota
	writesRaw
	// A store can find a region missing after it has written the batch's other regions.
	writesBatch
	// A refusal can come after some regions were changed.
	writesRange
	commits
)

// An exception has no field for a code, so stores never change these words of its reason.
const (
	deniedWords        = "permission denied: "
	stoppingWords      = "the store is stopping; unanswered calls were not executed"
	rightsChangedWords = "connect again"
	stoppedWords       = "the store stopped during this call"
)

// The user is over its limit. The store is healthy, and has done no part of the call.
const rateLimited = "rateLimited"

// The limit for the wait of a lock has passed. That is no conflict: the transaction goes on.
const waitLimit = "waitLimit"

type kind struct {
	name  string
	class error
}

var storeKinds = map[uint16]kind{
	generated.CommonErrorIsInternal:          {"internal", ErrStore},
	generated.CommonErrorIsNotLeader:         {"notLeader", ErrUnavailable},
	generated.CommonErrorIsRegionNotFound:    {"regionNotFound", ErrUnavailable},
	generated.CommonErrorIsKeyNotInRegion:    {"keyNotInRegion", ErrUnavailable},
	generated.CommonErrorIsEpochNotMatch:     {"epochNotMatch", ErrUnavailable},
	generated.CommonErrorIsStaleCommand:      {"staleCommand", ErrUnavailable},
	generated.CommonErrorIsStoreNotMatch:     {"storeNotMatch", ErrUnavailable},
	generated.CommonErrorIsServerBusy:        {"serverBusy", ErrUnavailable},
	generated.CommonErrorIsDiskFull:          {"diskFull", ErrStore},
	generated.CommonErrorIsInvalidArgument:   {"invalidArgument", ErrInvalidArgument},
	generated.CommonErrorIsTooLarge:          {"tooLarge", ErrTooLarge},
	generated.CommonErrorIsCorruption:        {"corruption", ErrStore},
	generated.CommonErrorIsBatchSpansRegions: {"batchSpansRegions", ErrBatchSpansRegions},
	generated.CommonErrorIsTimedOut:          {"timedOut", ErrTimedOut},
	generated.CommonErrorIsShuttingDown:      {"shuttingDown", ErrUnavailable},
	// This class is that of a read, which can be sent again.
	generated.CommonErrorIsUndetermined:    {"undetermined", ErrUnavailable},
	generated.CommonErrorIsClusterNotMatch: {"clusterNotMatch", ErrStore},
}

var txnKinds = map[uint16]kind{
	generated.TxnErrorIsLocked:          {"locked", ErrConflict},
	generated.TxnErrorIsConflict:        {"conflict", ErrConflict},
	generated.TxnErrorIsCommitted:       {"committed", ErrStore},
	generated.TxnErrorIsRolledBack:      {"rolledBack", ErrConflict},
	generated.TxnErrorIsLockNotFound:    {"lockNotFound", ErrStore},
	generated.TxnErrorIsCommitTsTooLow:  {"commitTsTooLow", ErrStore},
	generated.TxnErrorIsConditionFailed: {"conditionFailed", ErrConditionFailed},
	generated.TxnErrorIsRefreshFailed:   {"refreshFailed", ErrConflict},
	generated.TxnErrorIsTooOld:          {"tooOld", ErrTooOld},
	generated.TxnErrorIsFromFuture:      {"fromFuture", ErrStore},
	generated.TxnErrorIsTooLarge:        {"tooLarge", ErrTooLarge},
	generated.TxnErrorIsNotANumber:      {"notANumber", ErrNotANumber},
	generated.TxnErrorIsOutOfBounds:     {"outOfBounds", ErrOutOfBounds},
	generated.TxnErrorIsDeadlock:        {"deadlock", ErrDeadlock},
	generated.TxnErrorIsLeaseEnded:      {"leaseEnded", ErrLeaseEnded},
	generated.TxnErrorIsLeaseForeign:    {"leaseForeign", ErrLeaseForeign},
}

// fromRefusal converts what the Refusal method of an answer has returned.
func fromRefusal(refusal any, effect effect) *Error {
	var err *Error
	switch refusal := refusal.(type) {
	case nil:
		return nil
	case *generated.CommonError:
		err = fromStoreError(refusal)
	case *generated.TxnError:
		err = fromTxnError(refusal)
	default:
		err = ofKind(kind{}, "the answer is newer than this client")
	}
	if mayBeDone(err.Kind, effect) && err.Code != rateLimited {
		return inDoubt(err, effect)
	}
	return err
}

func ofKind(kind kind, message string) *Error {
	if kind.class == nil {
		kind.name, kind.class = "unknown", ErrStore
	}
	if message == "" {
		message = "the store has answered with the error " + kind.name
	}
	err := newError(kind.class, "%s", message)
	err.Kind = kind.name
	return err
}

func fromStoreError(refusal *generated.CommonError) *Error {
	message := string(refusal.Message)
	// A store does not know whether the call writes. The client adds the doubt where it is true.
	if refusal.Which == generated.CommonErrorIsUndetermined {
		message = "the peer lost its region or stopped"
	}
	err := ofKind(storeKinds[refusal.Which], message)
	err.retryAfter = time.Duration(refusal.ServerBusy.RetryAfterMs) * time.Millisecond
	if refusal.Which == generated.CommonErrorIsTooLarge {
		err.addSizes(refusal.TooLarge.Got, refusal.TooLarge.Limit)
	}
	err.Code = string(refusal.Code)
	err.Quota = string(refusal.Quota)
	return err
}

func fromTxnError(refusal *generated.TxnError) *Error {
	if refusal.Which == generated.TxnErrorIsStore {
		err := fromStoreError(refusal.Store)
		err.Retryable = err.Retryable || refusal.Retryable
		return err
	}
	kind := txnKinds[refusal.Which]
	if refusal.Code == waitLimit {
		kind.class = ErrLockHeld
	}
	err := ofKind(kind, string(refusal.Message))
	err.Retryable = refusal.Retryable
	err.Code = string(refusal.Code)
	// All members but one are zero.
	err.Lease = LeaseID(refusal.LeaseEnded | refusal.LeaseForeign)
	err.Key = refusal.Conflict.Key + refusal.ConditionFailed + refusal.RefreshFailed +
		refusal.NotANumber + refusal.OutOfBounds.Key + refusal.Deadlock.Key
	switch refusal.Which {
	case generated.TxnErrorIsLocked:
		err.Key = refusal.Locked.Key
	case generated.TxnErrorIsTooLarge:
		err.addSizes(refusal.TooLarge.Got, refusal.TooLarge.Limit)
	}
	return err
}

// addSizes forms a sentence from the store's phrase for what is too large, such as "a key's bytes".
func (e *Error) addSizes(got, limit uint64) {
	if strings.Contains(e.message, fmt.Sprint(limit)) {
		return
	}
	subject, _, _ := strings.Cut(e.message, " (")
	size := fmt.Sprintf("%s is %d", subject, got)
	if owner := strings.TrimSuffix(subject, "'s bytes"); owner != subject {
		size = fmt.Sprintf("the %s has %d bytes", strings.TrimPrefix(owner, "a "), got)
	} else if owner := strings.TrimPrefix(subject, "the bytes of "); owner != subject {
		size = fmt.Sprintf("the size of %s is %d bytes", owner, got)
	}
	e.message = fmt.Sprintf("%s; the limit is %d%s", size, limit, e.message[len(subject):])
}

func mayBeDone(kind string, effect effect) bool {
	switch {
	case effect == writesRange:
		return kind != "invalidArgument" && kind != "tooLarge"
	case kind == "timedOut":
		return effect != commits
	case kind == "regionNotFound":
		return effect == writesBatch
	}
	return kind == "undetermined" || kind == "corruption" || kind == "internal" || kind == "unknown"
}

// inDoubt returns the error of a call that was sent, and whose outcome is unknown.
func inDoubt(err *Error, effect effect) *Error {
	if effect == reads {
		return err
	}
	what := "write"
	if effect == commits {
		what = "commit"
	}
	doubt := newError(ErrUndetermined, "the %s may or may not take effect: %s", what, err.message)
	doubt.Kind, doubt.Code, doubt.cause = err.Kind, err.Code, err.cause
	if err.class == ErrTimedOut {
		doubt.cause = context.DeadlineExceeded
	} else if err.class == ErrProtocol {
		doubt.cause = ErrProtocol
	}
	return doubt
}

// fromFailure converts the error of a call that got no results from the store at an address.
func fromFailure(failure *rpc.Failure, address string, effect effect) *Error {
	err, isUndone := fromCause(failure.Cause, address)
	if !failure.IsSent && err.isAny(ErrStore) {
		// The answer to another call has broken the connection.
		return newError(ErrUnavailable, "%s", err.message)
	}
	if isUndone || !failure.IsSent {
		return err
	}
	return inDoubt(err, effect)
}

// fromCause also reports whether the cause proves that the call has changed nothing.
func fromCause(cause error, address string) (err *Error, isUndone bool) {
	switch cause := cause.(type) {
	case *rpc.Exception:
		return fromException(cause, address)
	case *rpc.TooLarge:
		return newError(ErrTooLarge, "%v", cause), true
	case wire.Error:
		return newError(ErrProtocol, "%s: %v", address, cause), false
	case *Error:
		return cause, false
	}
	if cause == context.Canceled || cause == context.DeadlineExceeded {
		return ended(cause, "before "+address+" has answered"), false
	}
	return newError(ErrUnavailable, "%s: the connection was lost: %v", address, cause), false
}

func fromException(exception *rpc.Exception, address string) (err *Error, isUndone bool) {
	reason, isAnswer := exception.Reason, !exception.IsAbort
	err = newError(ErrUnavailable, "%s: %s", address, reason)
	switch {
	case strings.HasPrefix(reason, deniedWords):
		return newError(ErrPermissionDenied, "%s", reason), true
	case exception.Type == rpc.Disconnected && reason == stoppingWords:
		return err, true
	case exception.Type == rpc.Disconnected && strings.HasPrefix(reason, stoppedWords):
		err = newError(ErrUnavailable, "%s: %s", address, stoppedWords)
		err.Code = "stoppedDuringCall"
	case isAnswer && exception.Type == rpc.Overloaded:
		if strings.HasSuffix(reason, rightsChangedWords) {
			err.Code = "rightsChanged"
		}
		return err, true
	case isAnswer && exception.Type == rpc.Unimplemented:
		const text = "the store is too old for this call (%s: %s): %s"
		return newError(ErrStore, text, address, reason, upgradeFirst), true
	case isAnswer && exception.Type != rpc.Disconnected:
		err = newError(ErrStore, "%s: %s", address, reason)
	}
	return err, false
}

// isDisconnect reports whether a call's answer says that the connection is of no more use.
func isDisconnect(failure *rpc.Failure) bool {
	var exception *rpc.Exception
	return errors.As(failure, &exception) && exception.Type == rpc.Disconnected
}

// wrongCount returns the error for an answer that has another number of results than the call asked
// for.
func wrongCount(got, wanted int, effect effect) *Error {
	if got == wanted {
		return nil
	}
	return inDoubt(newError(ErrProtocol, "the answer has %d results, not %d", got, wanted), effect)
}

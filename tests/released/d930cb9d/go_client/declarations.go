// The public declarations of `d930cb9d`. This file compiles only while the module has them all.

package main

import (
	"context"
	"time"

	kv "pinion.invalid/pinion"
	"pinion.invalid/pinion/tuple"
)

type (
	Context  = context.Context
	Duration = time.Duration
)

const _ Duration = kv.Forever

// Only constants can be indexes.
var _ = [...]kv.EventType{kv.EventPut: 0, kv.EventDelete: 0, kv.EventDeleteRange: 0}

var _ = []error{
	kv.ErrUndetermined,
	kv.ErrUnavailable,
	kv.ErrTimedOut,
	kv.ErrConflict,
	kv.ErrDeadlock,
	kv.ErrConditionFailed,
	kv.ErrNotANumber,
	kv.ErrOutOfBounds,
	kv.ErrLeaseEnded,
	kv.ErrLeaseForeign,
	kv.ErrLockHeld,
	kv.ErrInvalidArgument,
	kv.ErrTooLarge,
	kv.ErrBatchSpansRegions,
	kv.ErrPermissionDenied,
	kv.ErrTLS,
	kv.ErrWatchLost,
	kv.ErrClosed,
	kv.ErrStore,
	kv.ErrTooOld,
	kv.ErrProtocol,
	tuple.ErrInvalid,
}

func is[T any](T) {}

func isComparable[T comparable]() {}

func _() {
	is[func([]string, ...kv.ClientOption) (*kv.Client, error)](kv.New)
	is[func(string) (kv.TxnName, error)](kv.ParseTxnName)
	is[func(string) kv.ClientOption](kv.WithCerts)
	is[func(Duration) kv.ClientOption](kv.WithFailoverAfter)
	is[func(string) kv.ClientOption](kv.WithFamily)
	is[func() kv.ClientOption](kv.WithLowPriority)
	is[func(string) kv.ClientOption](kv.WithName)
	is[func(Duration) kv.ClientOption](kv.WithTimeout)
	is[func(string) kv.ClientOption](kv.WithToken)
	is[func(string, int64, ...kv.Option) kv.Op](kv.OpAdd)
	is[func(string, []byte, ...kv.Option) kv.Op](kv.OpAppend)
	is[func(string, ...kv.Option) kv.Op](kv.OpCheck)
	is[func(string, ...kv.Option) kv.Op](kv.OpDelete)
	is[func(kv.LeaseID) kv.Op](kv.OpDemandLease)
	is[func(string) kv.Op](kv.OpGet)
	is[func(string, int64, ...kv.Option) kv.Op](kv.OpMax)
	is[func(string, int64, ...kv.Option) kv.Op](kv.OpMin)
	is[func(string, []byte, ...kv.Option) kv.Op](kv.OpPut)
	is[func([]byte) kv.Option](kv.AfterPosition)
	is[func(kv.Timestamp) kv.Option](kv.AfterTimestamp)
	is[func(kv.Timestamp) kv.Option](kv.AtTimestamp)
	is[func() kv.Option](kv.IfAbsent)
	is[func([]byte) kv.Option](kv.IfEquals)
	is[func() kv.Option](kv.IfExists)
	is[func(kv.Timestamp) kv.Option](kv.IfUnchangedSince)
	is[func(Duration) kv.Option](kv.WithAgeMax)
	is[func(int64, int64) kv.Option](kv.WithBounds)
	is[func() kv.Option](kv.WithKeysOnly)
	is[func(kv.LeaseID) kv.Option](kv.WithLease)
	is[func(int) kv.Option](kv.WithLimit)
	is[func() kv.Option](kv.WithPerRegion)
	is[func() kv.Option](kv.WithPessimistic)
	is[func() kv.Option](kv.WithReplicas)
	is[func() kv.Option](kv.WithReverse)
	is[func() kv.Option](kv.WithSerializable)
	is[func() kv.Option](kv.WithStrict)
	is[func(Duration) kv.Option](kv.WithTTL)
	is[func(Duration) kv.Option](kv.WithWait)
	is[func(string) kv.Range](kv.Key)
	is[func(string) kv.Range](kv.Prefix)
	is[func(...any) (string, error)](tuple.Pack)
	is[func(...any) (string, string, error)](tuple.Range)
	is[func(string) (tuple.Tuple, error)](tuple.Unpack)
	is[[]any](tuple.Tuple{})
	is[[16]byte](tuple.UUID{})
	isComparable[kv.Range]()
	isComparable[kv.TxnName]()
	isComparable[kv.LeaseID]()
	isComparable[kv.Timestamp]()
}

func _(err *kv.Error) {
	is[string](err.Kind)
	is[string](err.Code)
	is[string](err.Quota)
	is[string](err.Key)
	is[kv.LeaseID](err.Lease)
	is[kv.TxnName](err.Txn)
	is[bool](err.Retryable)
}

// A program may write these structs without the names of their fields, so none can be added.
var (
	_ kv.Event = struct {
		Type          kv.EventType
		Key           string
		Value         []byte
		End           string
		Expiry        time.Time
		Start, Commit kv.Timestamp
	}{}
	_ kv.KeyValue = struct {
		Key   string
		Value []byte
	}{}
	_ kv.Leader = struct {
		Value []byte
		Fence kv.Timestamp
	}{}
	_ kv.LeaseInfo = struct {
		ID    kv.LeaseID
		TTL   Duration
		Left  Duration
		Owner string
		Keys  []string
	}{}
	_ kv.Range = struct {
		Start, End string
	}{}
	_ kv.Result = struct {
		Value []byte
		Err   error
	}{}
	_ kv.TxnName = struct {
		Start kv.Timestamp
		Key   string
	}{}
)

var _ interface {
	AtomicWrite(Context, ...kv.Op) (kv.Timestamp, error)
	Batch(Context, ...kv.Op) ([]kv.Result, error)
	BatchDelete(Context, []string, ...kv.Option) error
	BatchGet(Context, ...string) ([][]byte, error)
	BatchPut(Context, []kv.KeyValue, ...kv.Option) error
	Begin(Context, ...kv.Option) (*kv.Txn, error)
	Close() error
	CompareAndSwap(Context, string, []byte, []byte, ...kv.Option) (bool, error)
	Delete(Context, string) error
	DeleteRange(Context, kv.Range) error
	DescribeLease(Context, kv.LeaseID) (kv.LeaseInfo, error)
	Election(string) *kv.Election
	Get(Context, string) ([]byte, error)
	Grant(Context, Duration) (kv.LeaseID, error)
	HoldLease(Context, Duration) (*kv.Lease, error)
	KeepAliveOnce(Context, kv.LeaseID) (kv.LeaseInfo, error)
	Leases(Context) ([]kv.LeaseInfo, error)
	Lock(Context, string, ...kv.Option) (*kv.Lock, error)
	Outcome(Context, kv.TxnName) (kv.Timestamp, error)
	Put(Context, string, []byte, ...kv.Option) error
	Revoke(Context, kv.LeaseID) error
	Scan(Context, kv.Range, ...kv.Option) *kv.Iterator
	Snapshot(...kv.Option) *kv.Snapshot
	TTL(Context, string) (Duration, bool, error)
	Transact(Context, func(*kv.Txn) error, ...kv.Option) (kv.Timestamp, error)
	TryLock(Context, string, ...kv.Option) (*kv.Lock, error)
	TxnDeleteRange(Context, kv.Range) (uint64, error)
	TxnWatch(Context, kv.Range, ...kv.Option) (*kv.Watcher, error)
	Watch(Context, kv.Range, ...kv.Option) (*kv.Watcher, error)
} = (*kv.Client)(nil)

var _ interface {
	Campaign(Context, []byte, ...kv.Option) (*kv.Lock, error)
	Leader(Context) (*kv.Leader, error)
	Observe(Context, func(*kv.Leader) error) error
} = (*kv.Election)(nil)

var _ interface {
	Error() string
	Is(error) bool
	Unwrap() error
} = (*kv.Error)(nil)

var _ interface {
	Err() error
	Key() string
	Next() bool
	Value() []byte
} = (*kv.Iterator)(nil)

var _ interface {
	Done() <-chan struct{}
	ID() kv.LeaseID
	Revoke(Context) error
} = (*kv.Lease)(nil)

var _ interface {
	Done() <-chan struct{}
	Fence() kv.Timestamp
	Lease() *kv.Lease
	Proclaim(Context, []byte) error
	Unlock(Context) error
} = (*kv.Lock)(nil)

var _ interface {
	BatchGet(Context, ...string) ([][]byte, error)
	Get(Context, string) ([]byte, error)
	Scan(Context, kv.Range, ...kv.Option) *kv.Iterator
	Timestamp() kv.Timestamp
} = (*kv.Snapshot)(nil)

var _ interface {
	BatchGet(...string) ([][]byte, error)
	Commit() (kv.Timestamp, error)
	Delete(string, ...kv.Option)
	Get(string) ([]byte, error)
	Lock(...string) ([][]byte, error)
	Name() (kv.TxnName, error)
	Put(string, []byte, ...kv.Option)
	Rollback()
	Scan(kv.Range, ...kv.Option) *kv.Iterator
	Write(...kv.Op)
} = (*kv.Txn)(nil)

var _ interface {
	String() string
} = kv.TxnName{}

var _ interface {
	Mark() kv.Timestamp
	Next(Context) ([]kv.Event, error)
	Position() []byte
} = (*kv.Watcher)(nil)

package pinion

import (
	"math"
	"time"

	"pinion.invalid/pinion/internal/generated"
)

// An Option changes one call. Each call lists the options that it takes, and fails with
// [ErrInvalidArgument] if it gets another one.
type Option struct {
	kind  optionKind
	name  string
	apply func(*options)
}

type optionKind uint32

const (
	ttlOption optionKind = 1 << iota
	perRegionOption
	scanOptions
	leaseOption
	conditionOptions
	boundsOption
	txnOptions
	replicasOption
	ageOption
	atOption
	afterOption
	positionOption
	waitOption
)

type options struct {
	given optionKind
	err   *Error

	ttl, age, wait    time.Duration
	limit             int
	reverse, keysOnly bool
	lease             LeaseID
	condition         *generated.TxnCondition
	min, max          int64
	begin             generated.TxnBeginRequest
	timestamp         Timestamp
	position          []byte
}

var noOptions = options{limit: math.MaxInt, min: math.MinInt64, max: math.MaxInt64}

// parseOptions returns the options of a call, which the caller must not change.
func parseOptions(call string, allowed optionKind, opts []Option) (*options, *Error) {
	if len(opts) == 0 {
		return &noOptions, nil
	}
	parsed := noOptions
	for _, option := range opts {
		if option.kind&allowed == 0 {
			return nil, invalid("%s does not take the option %q", call, option.name)
		}
		if option.kind&parsed.given&conditionOptions != 0 {
			return nil, invalid("%s takes only one condition", call)
		}
		parsed.given |= option.kind
		if option.apply != nil {
			option.apply(&parsed)
		}
	}
	return &parsed, parsed.err
}

func (o *options) has(kind optionKind) bool { return o.given&kind != 0 }

func (o *options) demand(holds bool, format string, argument any) {
	if !holds {
		o.err = invalid(format, argument)
	}
}

// ttlMs rounds up, so that no key expires early.
func (o *options) ttlMs() uint64 { return (uint64(o.ttl) + 999_999) / 1_000_000 }

// WithTTL makes a raw key expire after this time, of at least a millisecond. For a lock it sets the
// time to live of the lease.
func WithTTL(ttl time.Duration) Option {
	return Option{ttlOption, "WithTTL", func(o *options) {
		o.demand(ttl >= time.Millisecond, "a time to live must be at least 1ms, not %v: give it "+
			"a unit, as in 60*time.Second, or leave WithTTL out", ttl)
		o.ttl = ttl
	}}
}

// WithPerRegion lets a batch of writes have keys of any regions. It is then atomic only within each
// region, and a [*BatchError] says which keys were written.
func WithPerRegion() Option { return Option{kind: perRegionOption, name: "WithPerRegion"} }

// WithLimit ends a scan after so many pairs. A limit of 0 gives none.
func WithLimit(pairs int) Option {
	return Option{scanOptions, "WithLimit", func(o *options) {
		o.demand(pairs >= 0, "a limit must not be negative, and is %d", pairs)
		o.limit = pairs
	}}
}

// WithReverse scans from the range's last key to its first.
func WithReverse() Option {
	return Option{scanOptions, "WithReverse", func(o *options) { o.reverse = true }}
}

// WithKeysOnly leaves the values of a scan empty.
func WithKeysOnly() Option {
	return Option{scanOptions, "WithKeysOnly", func(o *options) { o.keysOnly = true }}
}

// WithLease attaches a transactional key to a lease. The key is deleted when the lease ends, unless
// it has changed since. A lock uses this lease in place of a new one; see [Client.Lock].
func WithLease(lease LeaseID) Option {
	return Option{leaseOption, "WithLease", func(o *options) { o.lease = lease }}
}

// WithBounds makes an addition fail with [ErrOutOfBounds] unless the sum is from min to max.
func WithBounds(min, max int64) Option {
	return Option{boundsOption, "WithBounds", func(o *options) { o.min, o.max = min, max }}
}

func conditionOption(name string, condition generated.TxnCondition) Option {
	return Option{conditionOptions, name, func(o *options) { o.condition = &condition }}
}

// IfExists is the condition that a transactional key has a value.
func IfExists() Option {
	condition := generated.TxnCondition{Which: generated.TxnConditionIsExists}
	return conditionOption("IfExists", condition)
}

// IfAbsent is the condition that a transactional key has no value.
func IfAbsent() Option {
	condition := generated.TxnCondition{Which: generated.TxnConditionIsAbsent}
	return conditionOption("IfAbsent", condition)
}

// IfEquals is the condition that a transactional key has this value.
func IfEquals(value []byte) Option {
	condition := generated.TxnCondition{Which: generated.TxnConditionIsEquals, Equals: clone(value)}
	return conditionOption("IfEquals", condition)
}

// IfUnchangedSince is the condition that a transactional key was not changed after a timestamp.
func IfUnchangedSince(since Timestamp) Option {
	condition := generated.TxnCondition{Which: generated.TxnConditionIsUnchangedSince}
	condition.UnchangedSince = uint64(since)
	return conditionOption("IfUnchangedSince", condition)
}

// WithSerializable makes a commit fail if anything that the transaction has read has changed. The
// default is snapshot isolation.
func WithSerializable() Option {
	return Option{txnOptions, "WithSerializable", func(o *options) { o.begin.Serializable = true }}
}

// WithStrict orders a commit after all commits that have ended before it began.
func WithStrict() Option {
	return Option{txnOptions, "WithStrict", func(o *options) { o.begin.Strict = true }}
}

// WithPessimistic makes each get of a transaction lock its keys.
func WithPessimistic() Option {
	return Option{txnOptions, "WithPessimistic", func(o *options) { o.begin.Pessimistic = true }}
}

// WithReplicas lets followers answer the reads of a transaction or a snapshot.
func WithReplicas() Option { return Option{kind: replicasOption, name: "WithReplicas"} }

// WithAgeMax lets a snapshot be so old, which can save a round trip. It cannot be combined with
// [AtTimestamp].
func WithAgeMax(age time.Duration) Option {
	return Option{ageOption, "WithAgeMax", func(o *options) {
		o.demand(age >= 0, "an age must not be negative, and is %v", age)
		o.age = age
	}}
}

func timestampOption(kind optionKind, name string, timestamp Timestamp) Option {
	return Option{kind, name, func(o *options) {
		o.demand(timestamp != 0, "the timestamp of %s must not be 0", name)
		o.timestamp = timestamp
	}}
}

// AtTimestamp reads the snapshot of an earlier timestamp within the retention.
func AtTimestamp(at Timestamp) Option { return timestampOption(atOption, "AtTimestamp", at) }

// AfterTimestamp begins a transactional watch after a timestamp, such as [Watcher.Mark].
func AfterTimestamp(after Timestamp) Option {
	return timestampOption(afterOption, "AfterTimestamp", after)
}

// AfterPosition resumes a raw watch at the [Watcher.Position] of an earlier one of the same range.
func AfterPosition(position []byte) Option {
	return Option{positionOption, "AfterPosition", func(o *options) {
		o.demand(len(position) > 0, "a position has bytes, and this one has %d", len(position))
		o.position = clone(position)
	}}
}

// WithWait makes a wait for a lock end with [ErrLockHeld] after this time. With 0 it is one try.
func WithWait(wait time.Duration) Option {
	return Option{waitOption, "WithWait", func(o *options) {
		o.demand(wait >= 0, "a time to wait must not be negative, and is %v", wait)
		o.wait = wait
	}}
}

// A Range has the keys from Start to before End. An empty End is no end, so the zero value has all
// keys. Deletions refuse it: see [Client.DeleteAll].
type Range struct {
	Start, End string
}

// Prefix returns the range of the keys that begin with a prefix.
func Prefix(prefix string) Range {
	end := []byte(prefix)
	for len(end) > 0 && end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	if len(end) > 0 {
		end[len(end)-1]++
	}
	return Range{prefix, string(end)}
}

// Key returns the range of one key.
func Key(key string) Range { return Range{key, key + "\x00"} }

func (r Range) check() *Error {
	if r.End != "" && r.Start > r.End {
		return invalid("a range's Start must not be after its End, also in a reverse scan")
	}
	return nil
}

// checkDeletion refuses the zero value, which an empty prefix or an unset variable gives too.
func (r Range) checkDeletion(callForAll string) *Error {
	if r == (Range{}) {
		return invalid("the prefix is empty or the range is not set: to delete all keys, call %s",
			callForAll)
	}
	return r.check()
}

// isEmpty knows that no key is empty.
func (r Range) isEmpty() bool { return r.End != "" && r.Start >= r.End || r.End == "\x00" }

func clone(bytes []byte) []byte { return append([]byte{}, bytes...) }

// present returns the value of a key that exists, which is never nil.
func present(value []byte) []byte {
	if value == nil {
		return []byte{}
	}
	return value
}

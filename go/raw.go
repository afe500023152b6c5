package pinion

import (
	"context"
	"math"
	"sync"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

// Forever is what [Client.TTL] returns for a key that does not expire.
const Forever = time.Duration(math.MaxInt64)

// Gets and puts are the most frequent calls. They reuse their structs, and take them only after the
// gate, so that a caller who waits needs little stack and heap.
type (
	getCall struct {
		params  generated.RawGetRequest
		results generated.RawGetAnswer
	}
	putCall struct {
		params  generated.RawPutRequest
		results generated.RawDoneAnswer
	}
)

var (
	getCalls = sync.Pool{New: func() any { return new(getCall) }}
	putCalls = sync.Pool{New: func() any { return new(putCall) }}
)

// Get returns the value of a raw key, or nil if it is absent.
func (c *Client) Get(ctx context.Context, key string) ([]byte, error) {
	b := newBudget(ctx, c.timeout)
	if err := c.admission.enter(c.admission.point, &b); err != nil {
		return nil, err
	}
	return c.get(&b, key)
}

func (c *Client) get(b *budget, key string) (value []byte, err error) {
	defer b.leave()
	call := getCalls.Get().(*getCall)
	params, results := &call.params, &call.results
	params.Key, params.Family = key, c.family
	r := request{rawService, reads, generated.MethodRawGet, params, results, &params.TimeoutMs}
	err = c.call(b, nil, &r).public()
	if err == nil && results.Which != generated.RawGetAnswerIsNotFound {
		value = present(results.Value)
	}
	*call = getCall{}
	getCalls.Put(call)
	return value, err
}

// Put writes a raw key, and returns when the write is durable. It takes [WithTTL].
func (c *Client) Put(ctx context.Context, key string, value []byte, opts ...Option) error {
	o, err := parseOptions("Put", ttlOption, opts)
	if err != nil {
		return err
	}
	b := newBudget(ctx, c.timeout)
	if err := c.admission.enterRawWrite(&b, len(value)); err != nil {
		return err
	}
	return c.put(&b, key, value, o.ttlMs()).public()
}

func (c *Client) put(b *budget, key string, value []byte, ttlMs uint64) *Error {
	defer b.leave()
	call := putCalls.Get().(*putCall)
	params, results := &call.params, &call.results
	params.Key, params.Value, params.Family, params.TtlMs = key, value, c.family, ttlMs
	r := request{rawService, writesRaw, generated.MethodRawPut, params, results, &params.TimeoutMs}
	err := c.call(b, nil, &r)
	*call = putCall{}
	putCalls.Put(call)
	return err
}

// Delete removes a raw key, if it is there.
func (c *Client) Delete(ctx context.Context, key string) error {
	params := &generated.RawDeleteRequest{Key: key, Family: c.family}
	r := request{rawService, writesRaw, generated.MethodRawDelete, params, done(), &params.TimeoutMs}
	return c.write(ctx, &r, len(key), func() {})
}

// DeleteRange removes the raw keys of a range, region by region. It refuses the zero Range, and so
// the empty [Prefix].
func (c *Client) DeleteRange(ctx context.Context, keys Range) error {
	if err := keys.checkDeletion("DeleteAll"); err != nil || keys.isEmpty() {
		return err.public()
	}
	return c.deleteRange(ctx, keys)
}

// DeleteAll removes all raw keys of the client's family, region by region.
func (c *Client) DeleteAll(ctx context.Context) error { return c.deleteRange(ctx, Range{}) }

func (c *Client) deleteRange(ctx context.Context, keys Range) error {
	params := &generated.RawDeleteRangeRequest{Start: keys.Start, End: keys.End, Family: c.family}
	method := generated.MethodRawDeleteRange
	return c.raw(ctx, method, writesRange, params, &params.TimeoutMs, done())
}

// CompareAndSwap writes a raw key if it has the expected value, and reports whether it did. If
// expected is nil, the key must be absent. It takes [WithTTL].
func (c *Client) CompareAndSwap(
	ctx context.Context, key string, expected, value []byte, opts ...Option,
) (swapped bool, err error) {
	o, refusal := parseOptions("CompareAndSwap", ttlOption, opts)
	if refusal != nil {
		return false, refusal
	}
	params := &generated.RawCompareAndSwapRequest{Key: key, Value: value, Family: c.family}
	params.TtlMs = o.ttlMs()
	if expected != nil {
		params.Expected.Which = generated.RawCompareAndSwapRequestExpectedGroupIsValue
		params.Expected.Value = expected
	}
	var results generated.RawCompareAndSwapAnswer
	method := generated.MethodRawCompareAndSwap
	r := request{rawService, writesRaw, method, params, &results, &params.TimeoutMs}
	err = c.write(ctx, &r, len(expected)+len(value), func() {})
	return err == nil && results.Outcome.Swapped, err
}

// TTL returns how long a raw key still lives, or [Forever].
func (c *Client) TTL(ctx context.Context, key string) (left time.Duration, found bool, err error) {
	params := &generated.RawGetRequest{Key: key, Family: c.family}
	var results generated.RawTtlAnswer
	err = c.raw(ctx, generated.MethodRawGetTtl, reads, params, &params.TimeoutMs, &results)
	switch {
	case err != nil || results.Which == generated.RawTtlAnswerIsNotFound:
		return 0, false, err
	case results.Which == generated.RawTtlAnswerIsForever:
		return Forever, true, nil
	case results.RemainingMs >= uint64(Forever.Milliseconds()):
		return Forever - 1, true, nil
	}
	return time.Duration(results.RemainingMs) * time.Millisecond, true, nil
}

// Scan iterates over the raw keys of a range. Each page has its own snapshot. It takes [WithLimit],
// [WithReverse] and [WithKeysOnly].
func (c *Client) Scan(ctx context.Context, keys Range, opts ...Option) *Iterator {
	var origin *cluster
	return newIterator(keys, opts, func(q pageQuery) ([]scanned, string, error) {
		params := &generated.RawScanRequest{
			Start: q.Start, End: q.End, Limit: q.limit, Reverse: q.reverse, KeysOnly: q.keysOnly,
			Family: c.family,
		}
		var results generated.RawScanAnswer
		method := generated.MethodRawScan
		r := request{rawService, reads, method, params, &results, &params.TimeoutMs}
		err := c.doPage(ctx, c.admission.point, &r, &origin).public()
		pairs := make([]scanned, len(results.Page.Pairs))
		for i, pair := range results.Page.Pairs {
			pairs[i].KeyValue = KeyValue(pair)
		}
		return pairs, results.Page.ResumeKey, err
	})
}

func (c *Client) raw(
	ctx context.Context, method wire.Method, effect effect,
	params wire.Value, timeoutMs *uint32, results answer,
) error {
	r := request{rawService, effect, method, params, results, timeoutMs}
	return c.do(ctx, c.admission.point, &r).public()
}

// write makes a raw call that writes about so many bytes. It completes the parameters only when the
// call has its turn.
func (c *Client) write(ctx context.Context, r *request, bytes int, complete func()) error {
	b := newBudget(ctx, c.timeout)
	if err := c.admission.enterRawWrite(&b, bytes); err != nil {
		return err
	}
	defer b.leave()
	complete()
	return c.call(&b, nil, r).public()
}

func done() answer { return new(generated.RawDoneAnswer) }

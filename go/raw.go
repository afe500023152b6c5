package pinion

import (
	"context"
	"math"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

// Forever is what [Client.TTL] returns for a key that does not expire.
const Forever = time.Duration(math.MaxInt64)

// Get returns the value of a raw key, or nil if it is absent.
func (c *Client) Get(ctx context.Context, key string) ([]byte, error) {
	// The two share one allocation.
	call := &struct {
		params  generated.RawGetRequest
		results generated.RawGetAnswer
	}{params: generated.RawGetRequest{Key: key, Family: c.family}}
	params, results := &call.params, &call.results
	err := c.raw(ctx, generated.MethodRawGet, reads, params, &params.TimeoutMs, results)
	if err != nil || results.Which == generated.RawGetAnswerIsNotFound {
		return nil, err
	}
	return present(results.Value), nil
}

// Put writes a raw key, and returns when the write is durable. It takes [WithTTL].
func (c *Client) Put(ctx context.Context, key string, value []byte, opts ...Option) error {
	o, err := parseOptions("Put", ttlOption, opts)
	if err != nil {
		return err
	}
	call := &struct {
		params  generated.RawPutRequest
		results generated.RawDoneAnswer
	}{params: generated.RawPutRequest{Key: key, Value: value, Family: c.family, TtlMs: o.ttlMs()}}
	params := &call.params
	return c.raw(ctx, generated.MethodRawPut, writesRaw, params, &params.TimeoutMs, &call.results)
}

// Delete removes a raw key, if it is there.
func (c *Client) Delete(ctx context.Context, key string) error {
	params, results := &generated.RawDeleteRequest{Key: key, Family: c.family}, done()
	return c.raw(ctx, generated.MethodRawDelete, writesRaw, params, &params.TimeoutMs, results)
}

// DeleteRange removes the raw keys of a range, region by region.
func (c *Client) DeleteRange(ctx context.Context, keys Range) error {
	if err := keys.check(); err != nil || keys.isEmpty() {
		return err.public()
	}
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
	err = c.raw(ctx, method, writesRaw, params, &params.TimeoutMs, &results)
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
	return newIterator(keys, opts, func(q pageQuery) ([]KeyValue, string, error) {
		params := &generated.RawScanRequest{
			Start: q.Start, End: q.End, Limit: q.limit, Reverse: q.reverse, KeysOnly: q.keysOnly,
			Family: c.family,
		}
		var results generated.RawScanAnswer
		err := c.raw(ctx, generated.MethodRawScan, reads, params, &params.TimeoutMs, &results)
		pairs := make([]KeyValue, len(results.Page.Pairs))
		for i, pair := range results.Page.Pairs {
			pairs[i] = KeyValue(pair)
		}
		return pairs, results.Page.ResumeKey, err
	})
}

func (c *Client) raw(
	ctx context.Context, method wire.Method, effect effect,
	params wire.Value, timeoutMs *uint32, results answer,
) error {
	r := request{rawService, effect, method, params, results, timeoutMs}
	return c.do(ctx, c.admission.plain, &r).public()
}

func done() answer { return new(generated.RawDoneAnswer) }

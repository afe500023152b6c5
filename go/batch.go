package pinion

import (
	"context"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

// A Result is the outcome of one operation of a batch.
type Result struct {
	// Value is what an OpGet has read. It is nil for an absent key, and for a write.
	Value []byte
	Err   error
}

func (r *Result) failure() *Error {
	err, _ := r.Err.(*Error)
	return err
}

func (r *Result) isRetryable() bool { return r.Err != nil && r.failure().Retryable }

// Batch runs [OpGet], [OpPut] and [OpDelete] on raw keys, and returns a result for each. A get
// that follows writes of its key has the value of the last one, or its error.
//
// The writes of a region are atomic, and regions fail independently. If any operation fails, Batch
// returns the results together with a [*BatchError]. If the call fails as a whole, there are none.
func (c *Client) Batch(ctx context.Context, ops ...Op) ([]Result, error) {
	results, err := c.BatchResults(ctx, ops...)
	return results, errorOfBatch(results, err)
}

// BatchResults is like [Client.Batch], but reports a failed operation only in its result.
func (c *Client) BatchResults(ctx context.Context, ops ...Op) ([]Result, error) {
	return c.batch(ctx, len(ops), writtenBytes(ops), func(i int) Op { return ops[i] })
}

// BatchGet returns the values of raw keys in their order, from one snapshot for each region.
func (c *Client) BatchGet(ctx context.Context, keys ...string) ([][]byte, error) {
	results, err := c.batch(ctx, len(keys), 0, func(i int) Op { return OpGet(keys[i]) })
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(results))
	for i, result := range results {
		if result.Err != nil {
			return nil, result.Err
		}
		values[i] = result.Value
	}
	return values, nil
}

// BatchPut writes raw keys of one region atomically. It takes [WithTTL] and [WithPerRegion].
func (c *Client) BatchPut(ctx context.Context, pairs []KeyValue, opts ...Option) error {
	o, err := parseOptions("BatchPut", ttlOption|perRegionOption, opts)
	if err != nil || len(pairs) == 0 {
		return err.public()
	}
	bytes := 0
	for _, pair := range pairs {
		bytes += len(pair.Key) + len(pair.Value)
	}
	if o.has(perRegionOption) {
		return errorOfBatch(c.batch(ctx, len(pairs), bytes, func(i int) Op {
			op := OpPut(pairs[i].Key, pairs[i].Value)
			op.options = o
			return op
		}))
	}
	params := &generated.RawBatchPutRequest{Family: c.family, TtlMs: o.ttlMs()}
	method := generated.MethodRawBatchPut
	r := request{rawService, writesRaw, method, params, done(), &params.TimeoutMs}
	return c.write(ctx, &r, bytes, func() {
		params.Pairs = make([]generated.RawKeyValue, len(pairs))
		for i, pair := range pairs {
			params.Pairs[i] = generated.RawKeyValue(pair)
		}
	})
}

// BatchDelete removes raw keys of one region atomically. It takes [WithPerRegion].
func (c *Client) BatchDelete(ctx context.Context, keys []string, opts ...Option) error {
	o, err := parseOptions("BatchDelete", perRegionOption, opts)
	if err != nil || len(keys) == 0 {
		return err.public()
	}
	bytes := 0
	for _, key := range keys {
		bytes += len(key)
	}
	if o.has(perRegionOption) {
		deletion := func(i int) Op { return OpDelete(keys[i]) }
		return errorOfBatch(c.batch(ctx, len(keys), bytes, deletion))
	}
	params := &generated.RawBatchDeleteRequest{Keys: keys, Family: c.family}
	method := generated.MethodRawBatchDelete
	r := request{rawService, writesRaw, method, params, done(), &params.TimeoutMs}
	return c.write(ctx, &r, bytes, func() {})
}

// batch repeats only the operations that were refused. They write about so many bytes.
func (c *Client) batch(ctx context.Context, count, bytes int, op func(int) Op) ([]Result, error) {
	b := newBudget(ctx, c.timeout)
	var late *Error
	if bytes == 0 {
		late = c.admission.enter(c.admission.point, &b)
	} else {
		late = c.admission.enterRawWrite(&b, bytes)
	}
	if late != nil {
		return nil, late
	}
	defer b.leave()
	run := batchRun{
		pending: make([]generated.RawOperation, count),
		indexes: make([]int, count),
		results: make([]Result, count),
	}
	for i := range run.pending {
		var err *Error
		each := op(i)
		if run.pending[i], err = each.toOperation(c.family); err != nil {
			return nil, err
		}
		run.indexes[i] = i
	}
	order := orderOf(run.pending)
	run.keep(order.needsStore)
	sent := len(run.pending)
	for len(run.pending) > 0 {
		refusal, err := run.try(c, &b)
		if refusal != nil {
			run.keep(func(index int) bool { return !order.isOvertaken(index, run.results) })
		}
		if err == nil && len(run.pending) > 0 {
			err = c.awaitRetry(&b, refusal)
		}
		if err != nil && len(run.pending) == sent {
			return nil, err
		}
		if err != nil {
			for _, index := range run.indexes {
				run.results[index].Err = err
			}
			break
		}
	}
	order.answerGets(run.results)
	return run.results, nil
}

type batchRun struct {
	// The operations that are still to be sent, and their indexes in results.
	pending []generated.RawOperation
	indexes []int
	results []Result
	// The outcome of an operation is unknown. One notice tells of all such.
	hasDoubt bool
}

// keep takes the operations out of the pending ones unless their index passes the test.
func (run *batchRun) keep(passes func(index int) bool) {
	kept := 0
	for i, index := range run.indexes {
		if passes(index) {
			run.pending[kept], run.indexes[kept] = run.pending[i], index
			kept++
		}
	}
	run.pending, run.indexes = run.pending[:kept], run.indexes[:kept]
}

// try sends the pending operations. It returns why some of them are still pending, if any are.
func (run *batchRun) try(c *Client, b *budget) (refusal, err *Error) {
	params, effect := &generated.RawBatchRequest{Operations: run.pending}, reads
	for i := range run.pending {
		if run.pending[i].Which != generated.RawOperationIsGet {
			effect = writesBatch
		}
	}
	var answer generated.RawBatchAnswer
	r := request{rawService, effect, generated.MethodRawBatch, params, &answer, &params.TimeoutMs}
	if err = c.call(b, nil, &r); err == nil {
		err = c.notices.noteResult(wrongCount(len(answer.Results), len(run.pending), effect))
	}
	if err != nil {
		return nil, err
	}
	for i := range answer.Results {
		value, err := resultOf(&answer.Results[i], &run.pending[i])
		run.results[run.indexes[i]] = Result{value, err.public()}
		if err != nil && err.Retryable {
			refusal = err
		}
		if err.isAny(ErrUndetermined) && !run.hasDoubt {
			run.hasDoubt = true
			c.notices.noteResult(err)
		}
	}
	run.keep(func(index int) bool { return run.results[index].isRetryable() })
	return refusal, nil
}

func resultOf(result *generated.RawOperationResult, of *generated.RawOperation) ([]byte, *Error) {
	effect := writesRaw
	if of.Which == generated.RawOperationIsGet {
		effect = reads
	}
	switch which := result.Which; {
	case which == generated.RawOperationResultIsError:
		return nil, fromRefusal(result.Error, effect)
	case which == generated.RawOperationResultIsValue && effect == reads:
		return present(result.Value), nil
	case which == generated.RawOperationResultIsNotFound && effect == reads:
		return nil, nil
	case which == generated.RawOperationResultIsDone && effect != reads:
		return nil, nil
	}
	return nil, fromRefusal(wire.UnknownMember(result.Which), effect)
}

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

// Batch runs [OpGet], [OpPut] and [OpDelete] on raw keys, and returns a result for each. A region's
// reads come before its writes, which are atomic. Regions fail independently, so check each result.
func (c *Client) Batch(ctx context.Context, ops ...Op) ([]Result, error) {
	return c.batch(ctx, len(ops), func(i int) Op { return ops[i] })
}

// BatchGet returns the values of raw keys in their order, from one snapshot for each region.
func (c *Client) BatchGet(ctx context.Context, keys ...string) ([][]byte, error) {
	results, err := c.batch(ctx, len(keys), func(i int) Op { return OpGet(keys[i]) })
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
	if o.has(perRegionOption) {
		return worstOf(c.batch(ctx, len(pairs), func(i int) Op {
			op := OpPut(pairs[i].Key, pairs[i].Value)
			op.options = o
			return op
		}))
	}
	params := &generated.RawBatchPutRequest{Family: c.family, TtlMs: o.ttlMs()}
	return c.writeWhole(ctx, generated.MethodRawBatchPut, params, &params.TimeoutMs, func() {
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
	if o.has(perRegionOption) {
		return worstOf(c.batch(ctx, len(keys), func(i int) Op { return OpDelete(keys[i]) }))
	}
	params := &generated.RawBatchDeleteRequest{Keys: keys, Family: c.family}
	return c.raw(ctx, generated.MethodRawBatchDelete, writesRaw, params, &params.TimeoutMs, done())
}

// writeWhole completes the parameters only when the call has its turn.
func (c *Client) writeWhole(
	ctx context.Context, method wire.Method, params wire.Value, timeoutMs *uint32, complete func(),
) error {
	b := newBudget(ctx, c.timeout)
	if err := c.admission.enter(c.admission.plain, &b); err != nil {
		return err
	}
	defer b.leave()
	complete()
	r := request{rawService, writesRaw, method, params, done(), timeoutMs}
	return c.call(&b, nil, &r).public()
}

// batch repeats only the operations that were refused.
func (c *Client) batch(ctx context.Context, count int, op func(int) Op) ([]Result, error) {
	b := newBudget(ctx, c.timeout)
	if err := c.admission.enter(c.admission.plain, &b); err != nil {
		return nil, err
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
	for len(run.pending) > 0 {
		refusal, err := run.try(c, &b)
		if err == nil && refusal != nil {
			err = c.awaitRetry(&b, refusal)
		}
		if err != nil && len(run.pending) == count {
			return nil, err
		}
		if err != nil {
			for _, index := range run.indexes {
				run.results[index].Err = err
			}
			break
		}
	}
	return run.results, nil
}

type batchRun struct {
	// The operations without a result, and their indexes in results.
	pending []generated.RawOperation
	indexes []int
	results []Result
	// The outcome of an operation is unknown. One notice tells of all such.
	hasDoubt bool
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
	kept := 0
	for i := range answer.Results {
		value, err := resultOf(&answer.Results[i], &run.pending[i])
		if err != nil && err.Retryable {
			refusal = err
			run.pending[kept], run.indexes[kept] = run.pending[i], run.indexes[i]
			kept++
		} else {
			run.results[run.indexes[i]] = Result{value, err.public()}
		}
		if err.isAny(ErrUndetermined) && !run.hasDoubt {
			run.hasDoubt = true
			c.notices.noteResult(err)
		}
	}
	run.pending, run.indexes = run.pending[:kept], run.indexes[:kept]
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

// worstOf returns one error of a batch of writes: an unknown outcome if there is one. The error is
// not retryable if a part was written.
func worstOf(results []Result, err error) error {
	var worst *Error
	isPartlyDone := false
	for _, result := range results {
		if result.Err == nil {
			isPartlyDone = true
		} else if !worst.isAny(ErrUndetermined) {
			worst = result.Err.(*Error)
		}
	}
	if worst == nil {
		return err
	}
	copied := *worst
	copied.Retryable = copied.Retryable && !isPartlyDone
	return &copied
}

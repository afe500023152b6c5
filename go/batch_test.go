package pinion

import (
	"errors"
	"testing"

	"pinion.invalid/pinion/internal/generated"
)

func TestAGetInABatchSeesTheEarlierWritesOfItsKey(t *testing.T) {
	f := newFixture(t)
	a, value := f.key("a"), []byte("new")
	f.ok(f.Put(background, a, []byte("old")))
	results := must(f.Batch(background,
		OpGet(a), OpPut(a, value), OpGet(a), OpDelete(a), OpGet(a), OpPut(a, nil), OpGet(a)))
	value[0] = '-'
	f.equal(results, []Result{
		{Value: []byte("old")}, {}, {Value: []byte("new")}, {}, {}, {}, {Value: []byte{}},
	})
}

func TestABatchErrorCountsAsUndeterminedIfAnyOperationIs(t *testing.T) {
	f := fixture{t: t}
	full := newError(ErrStore, "full")
	full.Code = "quotaExceeded"
	busy, doubt := newError(ErrUnavailable, "busy"), newError(ErrUndetermined, "lost")
	f.ok(errorOfBatch([]Result{{}, {}}, nil))
	f.equal(f.fails(errorOfBatch([]Result{{Err: busy}}, nil), ErrUnavailable).Retryable, true)
	f.equal(f.fails(errorOfBatch([]Result{{}, {Err: busy}}, nil), ErrUnavailable).Retryable, false)
	results := []Result{{}, {Err: full}, {Err: doubt}, {Err: busy}}
	err := errorOfBatch(results, nil)
	f.equal(f.fails(err, ErrUndetermined).Code, full.Code)
	var batch *BatchError
	f.equal(errors.As(err, &batch), true)
	f.equal(batch.Results, results)
}

func TestARefusedGetIsNotRepeatedAfterALaterWriteOfItsKey(t *testing.T) {
	f := fixture{t: t}
	order := orderOf([]generated.RawOperation{
		{Key: "a", Which: generated.RawOperationIsGet},
		{Key: "b", Which: generated.RawOperationIsGet},
		{Key: "a", Which: generated.RawOperationIsPut},
	})
	busy := Result{Err: newError(ErrUnavailable, "busy")}
	doubt := Result{Err: newError(ErrUndetermined, "lost")}
	f.equal(order.isOvertaken(0, []Result{busy, busy, {}}), true)
	f.equal(order.isOvertaken(0, []Result{busy, busy, doubt}), true)
	f.equal(order.isOvertaken(0, []Result{busy, busy, busy}), false)
	f.equal(order.isOvertaken(1, []Result{busy, busy, {}}), false)
}

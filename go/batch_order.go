package pinion

// A store runs a region's gets before its writes. The client makes each get of a batch see exactly
// the writes of its key that come before it.

import "pinion.invalid/pinion/internal/generated"

// A batchOrder relates the gets of a batch to the writes of their keys, by their indexes. Its zero
// value is that of a batch without both kinds.
type batchOrder struct {
	// The last write before each get that has one.
	earlier map[int]batchWrite
	// All writes of the key, for each other get.
	later map[int][]int
}

type batchWrite struct {
	index int
	// It is nil for a delete.
	value []byte
}

func orderOf(operations []generated.RawOperation) (order batchOrder) {
	gets := 0
	for i := range operations {
		if operations[i].Which == generated.RawOperationIsGet {
			gets++
		}
	}
	if gets == 0 || gets == len(operations) {
		return order
	}
	writes := map[string][]int{}
	for i := range operations {
		if each := &operations[i]; each.Which != generated.RawOperationIsGet {
			writes[each.Key] = append(writes[each.Key], i)
		}
	}
	order = batchOrder{map[int]batchWrite{}, map[int][]int{}}
	latest := map[string]batchWrite{}
	for i := range operations {
		each := &operations[i]
		switch write, isWritten := latest[each.Key]; {
		case each.Which == generated.RawOperationIsPut:
			latest[each.Key] = batchWrite{i, present(each.Put)}
		case each.Which == generated.RawOperationIsDelete:
			latest[each.Key] = batchWrite{i, nil}
		case isWritten:
			order.earlier[i] = write
		case writes[each.Key] != nil:
			order.later[i] = writes[each.Key]
		}
	}
	return order
}

// needsStore is false for a get that an earlier write answers.
func (o batchOrder) needsStore(index int) bool {
	_, isAnswered := o.earlier[index]
	return !isAnswered
}

// isOvertaken reports whether a repetition of a refused get might see a write that comes after it.
func (o batchOrder) isOvertaken(index int, results []Result) bool {
	for _, write := range o.later[index] {
		if err := results[write].failure(); err == nil || err.Is(ErrUndetermined) {
			return true
		}
	}
	return false
}

// answerGets sets the results of the gets that follow a write of their key.
func (o batchOrder) answerGets(results []Result) {
	for get, write := range o.earlier {
		results[get].Err = results[write.index].Err
		if results[get].Err == nil && write.value != nil {
			results[get].Value = clone(write.value)
		}
	}
}

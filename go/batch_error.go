package pinion

import "fmt"

// A BatchError says that some operations of a batch have failed. The others have taken effect.
//
// It wraps an [*Error] with the details of the first failure. If the outcome of any operation is
// unknown, it matches [ErrUndetermined], and otherwise the class of the first failure.
type BatchError struct {
	// Results has one element for each operation, pair or key, in their order.
	Results []Result

	summary *Error
}

func (e *BatchError) Error() string { return e.summary.Error() }

// Unwrap returns the [*Error] that stands for all failures.
func (e *BatchError) Unwrap() error { return e.summary }

// errorOfBatch returns the error of the whole call, or else that of its failed operations, or nil.
func errorOfBatch(results []Result, err error) error {
	var first, doubt *Error
	failed, isRetryable := 0, true
	for i := range results {
		isRetryable = isRetryable && results[i].isRetryable()
		failure := results[i].failure()
		if failure == nil {
			continue
		}
		failed++
		if first == nil {
			first = failure
		}
		if doubt == nil && failure.Is(ErrUndetermined) {
			doubt = failure
		}
	}
	if first == nil {
		return err
	}
	summary := *first
	summary.Retryable = isRetryable
	summary.message = fmt.Sprintf("%d of the batch's %d operations failed: %s",
		failed, len(results), first.message)
	if doubt != nil && doubt != first {
		summary.class, summary.cause = ErrUndetermined, doubt.cause
		summary.message += "; " + doubt.message
	}
	return &BatchError{results, &summary}
}

package pinion

import "pinion.invalid/pinion/internal/generated"

// LockFree locks the first keys of a range that nobody has locked, and returns their newest pairs.
// The limit is from 1 to 256. It does not queue, so there may be fewer or none. It passes the keys
// that this transaction has locked or written.
func (tx *Txn) LockFree(keys Range, limit int) ([]KeyValue, error) {
	if limit < 1 || limit > getKeysMax {
		return nil, invalid("the limit of LockFree must be from 1 to %d, not %d", getKeysMax, limit)
	}
	if err := keys.check(); err != nil {
		return nil, err
	}
	var results generated.TxnScanAnswer
	err := tx.read(func() *Error {
		if keys.isEmpty() {
			return nil
		}
		params := pageQuery{Range: keys, limit: uint32(limit)}.txnRequest()
		err := tx.call(generated.MethodTransactionLockFree, reads, params, &results)
		if err == nil {
			tx.noteRead(results.StartTs, results.ReadTs)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	pairs := make([]KeyValue, len(results.Page.Pairs))
	for i, pair := range results.Page.Pairs {
		pairs[i] = KeyValue{pair.Key, present(pair.Value)}
	}
	return pairs, nil
}

package pinion

// The store holds a transaction's writes. Before it gets one that was made during a scan, beginScan
// makes it keep the earlier state for that scan's pages. A scan that ends before then takes no
// further call.

import (
	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
	"pinion.invalid/pinion/internal/wire"
)

// An openScan is one scan of a transaction, from the call that creates it.
type openScan struct {
	// How many mutations were made before it.
	position int
	// The range of its latest page, with all that follows.
	rest Range
	// It is 0 until the store knows the scan.
	id       uint32
	hasEnded bool
}

// openScans are the scans of one attempt.
type openScans struct {
	sentMutations int
	unannounced   []*openScan
	endedIDs      []uint32
	latestID      uint32
}

// A sender sends a call of the transaction, and does not wait for its answer.
type sender func(wire.Method, wire.Value, func(*rpc.Exception)) *Error

// A refused beginScan ends the transaction, so the next call gets its error.
func ignoreException(*rpc.Exception) {}

func (o *openScans) begin(keys Range, unsentMutations int) *openScan {
	scan := &openScan{position: o.sentMutations + unsentMutations, rest: keys}
	o.unannounced = append(o.unannounced, scan)
	return scan
}

func (o *openScans) end(scan *openScan) {
	scan.hasEnded = true
	if scan.id != 0 {
		o.endedIDs = append(o.endedIDs, scan.id)
	}
}

// announce sends what must precede the next mutation, and returns how many of wanted may follow.
func (o *openScans) announce(send sender, wanted int) (int, *Error) {
	for ; len(o.endedIDs) > 0; o.endedIDs = o.endedIDs[1:] {
		params := &generated.TransactionEndScanParams{Id: o.endedIDs[0]}
		if err := send(generated.MethodTransactionEndScan, params, ignoreException); err != nil {
			return 0, err
		}
	}
	for ; len(o.unannounced) > 0; o.unannounced = o.unannounced[1:] {
		scan := o.unannounced[0]
		if scan.hasEnded {
			continue
		}
		if scan.position > o.sentMutations {
			return clamp(scan.position-o.sentMutations, 1, wanted), nil
		}
		o.latestID++
		scan.id = o.latestID
		params := &generated.TransactionBeginScanParams{
			Id: scan.id, Start: scan.rest.Start, End: scan.rest.End,
		}
		if err := send(generated.MethodTransactionBeginScan, params, ignoreException); err != nil {
			return 0, err
		}
	}
	return wanted, nil
}

func (o *openScans) noteSent(count int) {
	o.sentMutations += count
}

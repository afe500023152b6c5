package pinion

import (
	"context"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"

	"pinion.invalid/pinion/internal/generated"
)

// A TxnName identifies one attempt of a transaction at any store: its start, and a key that it
// changes.
type TxnName struct {
	Start Timestamp
	Key   string
}

// String returns the text that [ParseTxnName] and the other clients read.
func (n TxnName) String() string {
	// With the key last, truncated text could name another key and get a wrong outcome.
	return fmt.Sprintf("%x@%020d", n.Key, n.Start)
}

var nameForm = regexp.MustCompile(`^((?:[0-9a-f]{2})+)@([0-9]{20})$`)

// ParseTxnName reads the text that [TxnName.String] has made.
func ParseTxnName(text string) (TxnName, error) {
	if parts := nameForm.FindStringSubmatch(text); parts != nil {
		key, _ := hex.DecodeString(parts[1])
		if start, err := strconv.ParseUint(parts[2], 10, 64); err == nil && start != 0 {
			return TxnName{Timestamp(start), string(key)}, nil
		}
	}
	return TxnName{}, invalid("%q is not the name of a transaction", text)
}

func (n TxnName) isKnown() bool { return n.Start != 0 && n.Key != "" }

// Outcome returns the timestamp of a transaction's commit, or 0 if it will never have one. The
// question bars a commit that has not arrived, so it takes the right to write the name's key. After
// any error, even [ErrTooOld], the outcome is still unknown.
func (c *Client) Outcome(ctx context.Context, name TxnName) (Timestamp, error) {
	if !name.isKnown() {
		return 0, invalid("a transaction's name needs a timestamp and a key")
	}
	b := newBudget(ctx, c.timeout)
	committed, err := c.outcome(&b, c.admission.point, name)
	return committed, err.public()
}

func (c *Client) outcome(b *budget, g gate, name TxnName) (Timestamp, *Error) {
	params := &generated.TxnOutcomeRequest{StartTs: uint64(name.Start), Key: name.Key}
	var results generated.TxnCommitAnswer
	r := txnRequest(generated.MethodTxnOutcome, reads, params, &params.Header, &results)
	switch _, err := c.ask(b, g, r); {
	case err != nil && err.Kind == "rolledBack":
		return 0, nil
	case err != nil:
		return 0, err
	case results.CommittedTs == 0:
		return 0, newError(ErrProtocol, "a commit has the timestamp 0")
	}
	return Timestamp(results.CommittedTs), nil
}

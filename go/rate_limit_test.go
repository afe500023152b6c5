package pinion

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestATimeoutBehindLimitedCallsNamesTheLimit(t *testing.T) {
	a, full := newAdmission(nil), make(gate)
	enter := func() *Error {
		b := newBudget(background, time.Millisecond)
		return a.enter(full, &b)
	}
	if err := enter(); err.Code != "" {
		t.Fatal(err)
	}
	a.limit.note(&Error{Kind: "serverBusy", Code: rateLimited, message: "over its limit"})
	err := enter()
	if !errors.Is(err, ErrTimedOut) || err.Code != rateLimited ||
		!strings.Contains(err.Error(), "over its limit") {
		t.Fatal(err)
	}
}

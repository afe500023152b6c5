package pinion

import (
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

// A call that its user's limit holds back is refused again within this time.
const limitRecentFor = 2 * time.Second

// A recentLimit is a client's last refusal by its user's limit. It names the cause when other calls
// run out of time behind those that the limit holds back.
type recentLimit struct {
	last atomic.Pointer[limitRefusal]
	// Whether the user had a limit at the latest stall.
	isSet atomic.Bool
}

type limitRefusal struct {
	at time.Duration
	// All waiters share this error.
	lateInQueue *Error
}

func (r *recentLimit) note(err *Error) {
	if err.Code == rateLimited && err.Kind != "" {
		late := *errLateInQueue
		late.message, late.Code = late.message+": "+err.message, rateLimited
		r.last.Store(&limitRefusal{rpc.Now(), &late})
	}
}

func (r *recentLimit) isRecent() bool { return r.lateInQueue() != errLateInQueue }

// lateInQueue returns the error of a call whose time has run out at a gate.
func (r *recentLimit) lateInQueue() *Error {
	if last := r.last.Load(); last != nil && rpc.Now()-last.at < limitRecentFor {
		return last.lateInQueue
	}
	return errLateInQueue
}

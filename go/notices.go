package pinion

import (
	"context"
	"fmt"
	"sync"
)

// Further notices are dropped while so many wait for the callback.
const noticesWaitingMax = 4096

// A Notice tells of something that the client has done or met; see [WithNotices]. It has no keys,
// values or tokens.
type Notice struct {
	Kind NoticeKind
	// Message is a sentence for a log. Its wording may change.
	Message string
	// Address is the store to which the client has gone, or which has left an outcome unknown. It
	// is empty if there is none.
	Address string
}

// A NoticeKind says what a notice is about. Later releases may add kinds.
type NoticeKind string

// The kinds of notices.
const (
	// NoticeFailover says that the client has replaced a connection that has failed.
	NoticeFailover NoticeKind = "failover"
	// NoticeMove says that the client has moved to a store that it prefers.
	NoticeMove NoticeKind = "move"
	// NoticeClusterChange says that the client has followed another cluster, as
	// [WithFollowReplacedCluster] allows.
	NoticeClusterChange NoticeKind = "clusterChange"
	// NoticeLeaseLost says that a held lease or lock is lost. Its revocation by this client and
	// [Client.Close] cause no notice.
	NoticeLeaseLost NoticeKind = "leaseLost"
	// NoticeUndetermined says that a call has returned [ErrUndetermined].
	NoticeUndetermined NoticeKind = "undetermined"
)

// notices calls the user's callback on a goroutine of its own, which holds no lock meanwhile.
type notices struct {
	// It is nil if the user wants no notices.
	callback func(Notice)
	// Ends when the client is closed.
	ctx context.Context

	mu           sync.Mutex
	waiting      []Notice
	isDelivering bool
}

// send never waits, so its caller may hold any lock.
func (n *notices) send(kind NoticeKind, address, format string, arguments ...any) {
	if n.callback == nil || n.ctx.Err() != nil && kind != NoticeUndetermined {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.waiting) < noticesWaitingMax {
		n.waiting = append(n.waiting, Notice{kind, fmt.Sprintf(format, arguments...), address})
	}
	if !n.isDelivering {
		n.isDelivering = true
		go n.deliverNext()
	}
}

// deliverNext gives each notice a new goroutine, because a callback may panic or end its own.
func (n *notices) deliverNext() {
	n.mu.Lock()
	if len(n.waiting) == 0 {
		n.waiting = nil
		n.isDelivering = false
		n.mu.Unlock()
		return
	}
	notice := n.waiting[0]
	n.waiting = n.waiting[1:]
	n.mu.Unlock()
	defer func() {
		recover()
		go n.deliverNext()
	}()
	n.callback(notice)
}

// noteResult returns an error that is about to reach the user, and tells of an unknown outcome.
func (n *notices) noteResult(err *Error) *Error {
	if err.isAny(ErrUndetermined) {
		message := "a write may or may not take effect"
		if err.Kind != "" {
			message += ": the store has answered " + err.Kind
		}
		n.send(NoticeUndetermined, err.address, "%s", message)
	}
	return err
}

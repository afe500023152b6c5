package pinion

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// A journal collects a client's notices.
type journal struct {
	mu  sync.Mutex
	all []Notice
}

func (j *journal) add(notice Notice) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.all = append(j.all, notice)
}

func (j *journal) of(kind NoticeKind) (notices []Notice) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, notice := range j.all {
		if notice.Kind == kind {
			notices = append(notices, notice)
		}
	}
	return notices
}

// await returns the notices of a kind, once there is one.
func (j *journal) await(f fixture, kind NoticeKind) []Notice {
	f.t.Helper()
	f.eventually(func() bool { return len(j.of(kind)) > 0 })
	return j.of(kind)
}

func TestACallbackMayWaitPanicExitAndCallTheClient(t *testing.T) {
	steps := make(chan func(), 1)
	f := newFixture(t, WithNotices(func(Notice) { (<-steps)() }))
	for i := 0; i < 3; i++ {
		f.renewals.lose(must(f.HoldLease(background, time.Hour)), "a test")
	}
	steps <- func() { panic("a defect") }
	steps <- runtime.Goexit
	closed := make(chan error)
	steps <- func() {
		must(f.HoldLease(background, time.Hour))
		closed <- f.Close()
	}
	f.ok(<-closed)
}

func TestOnlyALeaseThatIsLostCausesANotice(t *testing.T) {
	var notices journal
	f := newFixture(t, WithNotices(notices.add))
	f.ok(must(f.HoldLease(background, time.Hour)).Revoke(background))
	byID := must(f.HoldLease(background, time.Hour))
	f.ok(f.Revoke(background, byID.ID()))
	f.renewals.lose(byID, "a keep-alive has found it ended")

	lock := must(f.Lock(background, f.key("secret"), WithTTL(time.Hour)))
	must(f.AtomicWrite(background, OpDelete(f.key("secret"))))
	<-lock.Done()
	must(f.HoldLease(background, time.Hour))
	f.ok(f.Close())
	f.eventually(func() bool {
		f.notices.mu.Lock()
		defer f.notices.mu.Unlock()
		return !f.notices.isDelivering
	})
	lost := notices.of(NoticeLeaseLost)
	f.equal(len(lost), 1)
	f.equal(strings.Contains(lost[0].Message, "secret"), false)
}

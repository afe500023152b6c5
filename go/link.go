package pinion

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
	"pinion.invalid/pinion/internal/wire"
)

const (
	// A store frees the locks of a connection that has sent nothing for 3 s.
	heartbeatPeriod = 500 * time.Millisecond
	// Silence is counted in ticks, so that a pause of this process is not blamed on the store.
	silentTicksMax         = 4
	silentTicksBeforeProbe = 2
	// A call that had less time says nothing about the store when it times out.
	tellingTimeMin = 150 * time.Millisecond
)

// A service is a capability that each connection asks for.
type service uint8

const (
	rawService service = iota
	txnService
	watchService
	// Each call asks for this one.
	adminService
)

var serviceMethods = [...]wire.Method{
	rawService:   generated.MethodPinionRaw,
	txnService:   generated.MethodPinionTxn,
	watchService: generated.MethodPinionWatch,
}

// An answer is a struct of results that has a member for errors.
type answer interface {
	wire.Value
	Refusal() any
}

// A request is a call that the client may send several times.
type request struct {
	service service
	effect  effect
	method  wire.Method
	params  wire.Value
	results answer
	// The field of params that gets the time left before each try, or nil.
	timeoutMs *uint32
}

// A link is a connection to a store, with its capabilities and its health.
type link struct {
	conn *rpc.Conn
	// The address as the user has given it, and as it was resolved.
	address, endpoint string
	failover          time.Duration
	pinion            rpc.Target
	services          [len(serviceMethods)]rpc.Target
	// Why the store has not granted a service.
	refusals [len(serviceMethods)]*Error
	// What the open transactions of the connection may hold together.
	heldBytesMax int
	commits      *commitOrder
	// New calls go to another store. The connection ends when the others are done.
	isRetired atomic.Bool
}

// greet asks for the store's limits, logs in if there is a token, describes the client, and asks
// for the services.
func (l *link) greet(
	ctx context.Context, token string, description generated.PinionDescribeParams,
) *rpc.Failure {
	call := func(call rpc.Call) *rpc.Failure {
		call.Target, call.Deadline = l.pinion, rpc.Now()+l.failover
		return l.conn.Do(ctx, &call)
	}
	var limits generated.PinionLimitsResults
	failure := call(rpc.Call{Method: generated.MethodPinionLimits, Results: &limits})
	if failure == nil && token != "" {
		// A store takes a second or more to refuse a token.
		login := rpc.Call{Target: l.pinion, Method: generated.MethodPinionLogin}
		login.Params = &generated.PinionLoginParams{Token: wire.Text(token)}
		login.Deadline = rpc.Now() + l.failover + loginTimeMax
		failure = l.conn.Do(ctx, &login)
	}
	if failure != nil {
		return failure
	}
	if description != (generated.PinionDescribeParams{}) {
		failure = call(rpc.Call{Method: generated.MethodPinionDescribe, Params: &description})
		// Stores up to 0.3.0 refuse this call, and serve the others.
		var refusal *rpc.Exception
		if failure != nil && !errors.As(failure, &refusal) {
			return failure
		}
		failure = nil
	}
	failures := make(chan *rpc.Failure, len(serviceMethods))
	for i := range serviceMethods {
		go func(i int) {
			failure := call(rpc.Call{Method: serviceMethods[i], Import: &l.services[i]})
			if isMissingService(failure) {
				l.refusals[i], failure = fromFailure(failure, l.address, reads), nil
			}
			failures <- failure
		}(i)
	}
	for range serviceMethods {
		if each := <-failures; each != nil {
			failure = each
		}
	}
	l.conn.SetMessageBytesMax(limits.MessageBytesMax)
	l.heldBytesMax = heldBytesMax
	if limits.MessageBytesMax < heldBytesMax {
		l.heldBytesMax = int(limits.MessageBytesMax)
	}
	return failure
}

// isMissingService reports whether a store is too old for a service. It may have the others.
func isMissingService(failure *rpc.Failure) bool {
	var exception *rpc.Exception
	return failure != nil && errors.As(failure, &exception) && exception.Type == rpc.Unimplemented
}

func (l *link) isUsable() bool {
	select {
	case <-l.conn.Done():
		return false
	default:
		return !l.isRetired.Load()
	}
}

// callService sends a request once.
func (l *link) callService(b *budget, r *request) *Error {
	if r.service == adminService {
		return l.callAdmin(b, r)
	}
	if refusal := l.refusals[r.service]; refusal != nil {
		return refusal
	}
	return l.call(b, l.services[r.service], r)
}

// call sends a request once to a capability.
func (l *link) call(b *budget, target rpc.Target, r *request) *Error {
	began := rpc.Now()
	if err := b.check(began); err != nil {
		return err
	}
	if r.timeoutMs != nil {
		*r.timeoutMs = b.timeoutMs(began)
	}
	if r.effect == commits {
		l.commits.follow(r.params)
	}
	var err *Error
	failure := l.conn.Do(b.ctx, &rpc.Call{
		Target: target, Method: r.method, Params: r.params, Results: r.results,
		Deadline: b.deadline,
		// A lease must not expire, nor a waiter lose its place, behind large writes.
		IsUrgent: r.method == generated.MethodTxnLease,
	})
	if failure != nil {
		if isDisconnect(failure) {
			l.isRetired.Store(true)
		}
		err = fromFailure(failure, l.address, r.effect)
	} else {
		err = fromRefusal(firstRefusal(r.results), r.effect)
	}
	if err != nil {
		l.judge(err, b, began)
	}
	if failure == nil && r.results.Refusal() == nil {
		if commit, ok := r.results.(*generated.TxnCommitAnswer); ok {
			l.commits.note(commit.CommittedTs)
		}
		return nil
	}
	return err
}

// firstRefusal returns a call's error, or else one among the results of a batch.
func firstRefusal(results answer) any {
	if batch, ok := results.(*generated.RawBatchAnswer); ok {
		for i := range batch.Results {
			if refusal := batch.Results[i].Error; refusal != nil {
				return refusal
			}
		}
	}
	return results.Refusal()
}

// judge retires the link after an error of a store that is stopping, or may be cut off.
func (l *link) judge(err *Error, b *budget, began time.Duration) {
	took, retires := rpc.Now()-began, false
	switch {
	case errors.Is(err, context.Canceled), err.Code == rateLimited:
	case err.Kind == "serverBusy" && b.pause == 0 && err.retryAfter >= longer(took, tellingTimeMin):
		// An overloaded store names a transaction's whole time as the pause.
	case errors.Is(err, context.DeadlineExceeded):
		retires = took >= tellingTimeMin
	case err.Kind == "shuttingDown", err.Kind == "notLeader", err.Kind == "undetermined":
		retires = true
	case err.Is(ErrUndetermined), err.Code == "rightsChanged":
		retires = true
	case err.Is(ErrUnavailable):
		// A prompt serverBusy means load. A late one may mean that the store reaches no leader.
		retires = took > l.failover || b.isNear() && (b.pause > 0 || took >= tellingTimeMin)
	}
	if retires {
		l.isRetired.Store(true)
	}
}

// supervise sends heartbeats, and closes the connection when it is silent, or retired and unused.
// The probe reports whether the store answers on a second connection.
func (l *link) supervise(probe func() bool) {
	heartbeats := time.NewTicker(heartbeatPeriod)
	defer heartbeats.Stop()
	ticks := time.NewTicker(clamp(l.failover/silentTicksMax, time.Millisecond, durationMax))
	defer ticks.Stop()
	var silence silence
	for {
		select {
		case <-l.conn.Done():
			return
		case <-heartbeats.C:
			if l.conn.Activity().Open > 0 {
				l.ping()
			}
		case <-ticks.C:
			if l.isRetired.Load() {
				l.conn.CloseIfUnused()
			}
			silence.tick(l, probe)
		}
	}
}

// ping asks something that a store answers even while other calls wait for a lock or a leader.
func (l *link) ping() { l.conn.Ping(l.pinion, generated.MethodPinionLimits) }

// A silence counts the ticks in which a link has had calls in flight and has read nothing.
type silence struct {
	ticks  int
	reads  uint64
	probed chan bool
}

func (s *silence) tick(l *link, probe func() bool) {
	activity := l.conn.Activity()
	if activity.Reads != s.reads {
		*s = silence{reads: activity.Reads}
	}
	switch {
	case activity.Unanswered == 0:
		s.ticks = 0
	case s.ticks < silentTicksMax:
		s.ticks++
		l.ping()
		// A store does not read the ping if the connection has too much in flight.
		if s.ticks == silentTicksBeforeProbe {
			probed := make(chan bool, 1)
			s.probed = probed
			go func() { probed <- probe() }()
		}
	case len(s.probed) > 0 && <-s.probed:
		// The calls in flight may still be answered, but new ones would not be read.
		l.isRetired.Store(true)
		s.ticks = 0
	default:
		l.conn.Close(newError(ErrUnavailable, "%s: no answer for %v", l.address, l.failover))
	}
}

package pinion

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
	"pinion.invalid/pinion/internal/wire"
)

// A call that had less time says nothing about the store when it times out.
const tellingTimeMin = 150 * time.Millisecond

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
	endpoint
	// These are 0 if the store does not tell them.
	storeID, clusterID uint64
	failover           time.Duration
	pinion             rpc.Target
	services           [len(serviceMethods)]rpc.Target
	// What the open transactions of the connection may hold together.
	heldBytesMax int

	// These are set when the client begins to use the link.
	cluster  *cluster
	origins  *origins
	openedAt time.Duration
	leaves   *timeoutLeaves
	// Before this time, notLeader does not retire the link.
	stayUntil time.Duration

	// New calls go to another store. The connection ends when the others are done.
	isRetired atomic.Bool
	// The error that has retired the link, or nil.
	fault       atomic.Pointer[Error]
	isEvacuated atomic.Bool
	// A call was made since the last background work, and a call has ever been served.
	isUsed, hasServed atomic.Bool

	// The open transactions.
	transactions atomic.Int64
	// The link was full of transactions, and the client has got no further one.
	isIrreplaceable atomic.Bool
	// It is closed when the attempt to get one has ended. The mutex of the stores guards it.
	outgrown chan struct{}
}

// greet asks for the store's limits and its cluster, and logs in if there is a token. Unless the
// store names another cluster, it then describes the client, and asks for the services.
func (l *link) greet(
	ctx context.Context, token string, wanted wantedCluster,
	description generated.PinionDescribeParams,
) *rpc.Failure {
	call := func(call rpc.Call) *rpc.Failure {
		call.Target, call.Deadline = l.pinion, rpc.Now()+l.failover
		return l.conn.Do(ctx, &call)
	}
	identified := make(chan *rpc.Failure, 1)
	if token == "" {
		go func() { identified <- l.identify(ctx) }()
	}
	var limits generated.PinionLimitsResults
	failure := call(rpc.Call{Method: generated.MethodPinionLimits, Results: &limits})
	if failure == nil && token != "" {
		// A store takes a second or more to refuse a token.
		login := rpc.Call{Target: l.pinion, Method: generated.MethodPinionLogin}
		login.Params = &generated.PinionLoginParams{Token: wire.Text(token)}
		login.Deadline = rpc.Now() + l.failover + loginTimeMax
		// Only a connection that has logged in may ask.
		if failure = l.conn.Do(ctx, &login); failure == nil {
			identified <- l.identify(ctx)
		}
	}
	if failure == nil {
		failure = <-identified
	}
	// A store that has denied the question says why when it is asked for the services.
	if failure != nil || l.clusterID != 0 && wanted.check(l) != nil {
		return failure
	}
	if description != (generated.PinionDescribeParams{}) {
		failure = call(rpc.Call{Method: generated.MethodPinionDescribe, Params: &description})
		if failure != nil {
			return failure
		}
	}
	failures := make(chan *rpc.Failure, len(serviceMethods))
	for i := range serviceMethods {
		go func(i int) {
			failures <- call(rpc.Call{Method: serviceMethods[i], Import: &l.services[i]})
		}(i)
	}
	for i := 0; i < cap(failures); i++ {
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

// identify asks which store and cluster the link leads to.
func (l *link) identify(ctx context.Context) *rpc.Failure {
	var info generated.AdminStoreInfo
	failure := l.askAdmin(ctx, generated.MethodAdminInfo, &info)
	if isDenied(failure) {
		return nil
	}
	if err := checkVersion(string(info.Version)); err != nil {
		return &rpc.Failure{Cause: err, IsSent: true}
	}
	l.storeID = info.StoreId
	l.clusterID = info.ClusterId
	return failure
}

// askAdmin makes a call without parameters, in one round trip. Its failure retires no link.
func (l *link) askAdmin(ctx context.Context, method wire.Method, results wire.Value) *rpc.Failure {
	deadline := rpc.Now() + l.failover
	call := rpc.Call{Target: l.pinion, Method: generated.MethodPinionAdmin, Deadline: deadline}
	admin, failure := l.conn.Open(ctx, &call)
	if failure != nil {
		return failure
	}
	defer l.conn.Release(admin)
	call = rpc.Call{Target: admin, Method: method, Results: results, Deadline: deadline}
	return l.conn.Do(ctx, &call)
}

// isDenied reports whether a store denies a call to this user.
func isDenied(failure *rpc.Failure) bool {
	var exception *rpc.Exception
	if failure == nil || !errors.As(failure, &exception) || exception.IsAbort {
		return false
	}
	return strings.HasPrefix(exception.Reason, deniedWords)
}

func (l *link) isUsable() bool {
	select {
	case <-l.conn.Done():
		return false
	default:
		return !l.isRetired.Load()
	}
}

func (l *link) hasStoreOf(other *link) bool {
	return l.socket == other.socket || l.storeID == other.storeID && l.storeID != 0
}

// fail retires the link because of an error.
func (l *link) fail(err *Error) {
	// The caller may still change its error, so the link keeps a copy.
	l.fault.CompareAndSwap(nil, err.because(err.cause))
	l.isRetired.Store(true)
}

func (l *link) close() { l.conn.Close(errClientClosed) }

// admit refuses a call that would carry something from another cluster into the link's.
func (l *link) admit(b *budget, params any) *Error {
	if err := l.origins.check(params, l.cluster); err != nil {
		return err
	}
	if b.cluster != nil && b.cluster != l.cluster {
		return errClusterLeft
	}
	return nil
}

// raise sets a flag. It mostly only reads, so that callers do not contend for the cache line.
func raise(flag *atomic.Bool) {
	if !flag.Load() {
		flag.Store(true)
	}
}

// callService sends a request once.
func (l *link) callService(b *budget, r *request) *Error {
	if r.service == adminService {
		return l.callAdmin(b, r)
	}
	return l.call(b, l.services[r.service], r, nil)
}

// call sends a request once to a capability. The turn is nil, or a mutex that the caller holds and
// that is free while the call waits for its answer.
func (l *link) call(b *budget, target rpc.Target, r *request, turn *sync.Mutex) *Error {
	began := rpc.Now()
	if err := b.check(began); err != nil {
		return err
	}
	if err := l.admit(b, r.params); err != nil {
		return err
	}
	raise(&l.isUsed)
	if r.timeoutMs != nil {
		*r.timeoutMs = b.timeoutMs(began)
		b.place.noteTimeout(clamp(milliseconds(*r.timeoutMs), 0, headerTimeoutMax))
	}
	if r.effect == commits {
		l.cluster.commits.follow(r.params)
	}
	call := rpc.Call{
		Target: target, Method: r.method, Params: r.params, Results: r.results,
		Deadline: b.deadline,
		// A lease must not expire, nor a waiter lose its place, behind large writes.
		IsUrgent:     r.method == generated.MethodTxnLease,
		Wait:         askedWait(r.params),
		IsRecallable: r.effect == reads || b.asksOutcome,
		Turn:         turn,
	}
	var failure *rpc.Failure
	if b.large == nil {
		failure = l.conn.Do(b.ctx, &call)
	} else {
		failure = b.large.try(b.ctx, l.conn, &call, r.results)
	}
	var err *Error
	if failure != nil {
		err = fromFailure(failure, l.address, r.effect)
		if isDisconnect(failure) {
			l.fail(err)
		}
	} else {
		err = fromRefusal(firstRefusal(r.results), r.effect)
	}
	if err != nil {
		b.place.noteError(l, err)
		l.judge(err, b, began)
	}
	if failure == nil && !l.isRetired.Load() && !isNotLeader(err) {
		raise(&l.hasServed)
	}
	if failure == nil && r.results.Refusal() == nil {
		b.cluster = l.cluster
		b.small.isDone = true
		if commit, ok := r.results.(*generated.TxnCommitAnswer); ok {
			l.cluster.commits.note(commit.CommittedTs)
		}
		return nil
	}
	if err.Is(ErrUndetermined) {
		err.address = l.address
	}
	return err
}

// askedWait returns how long a request asks the store to hold its answer.
func askedWait(params any) time.Duration {
	switch params := params.(type) {
	case *generated.WatchNextRequest:
		return milliseconds(params.WaitMs)
	case *generated.TxnLeaseRequest:
		if params.Line != nil {
			return milliseconds(params.Line.WaitMs)
		}
	}
	return 0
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

func isNotLeader(err *Error) bool { return err != nil && err.Kind == "notLeader" }

// judge retires the link after an error of a store that is stopping, or may be cut off.
func (l *link) judge(err *Error, b *budget, began time.Duration) {
	took, retires := rpc.Now()-began, false
	switch {
	case errors.Is(err, context.Canceled), err.Code == rateLimited, err.isOverload:
	case errors.Is(err, context.DeadlineExceeded):
		retires = took >= tellingTimeMin && (l.leaves == nil || l.leaves.take(l))
	case isNotLeader(err):
		retires = rpc.Now() >= l.stayUntil
	case err.Kind == "shuttingDown", err.Kind == "undetermined":
		retires = true
	case err.Is(ErrUndetermined), err.Code == "rightsChanged":
		retires = true
	case err.Is(ErrUnavailable):
		// A prompt serverBusy means load. A late one may mean that the store reaches no leader.
		retires = took > l.failover || b.isNear() && (b.pause > 0 || took >= tellingTimeMin)
	}
	if retires {
		l.fail(err)
	}
}

package pinion

// The calls of a transaction. Begin is pipelined with the first call, and buffered writes with the
// next read or the commit.

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
	"pinion.invalid/pinion/internal/wire"
)

const (
	// The store's limit for a transaction's life.
	txnTimeoutMsMax = 600_000
	// A write ends with the mutation that reaches one of these.
	writeMutationsMax = 1024
	writeBytesMax     = 512 << 10
)

// A session is what the attempts of a transaction share. One attempt at a time uses it, and guards
// it with its mutex.
type session struct {
	client *Client
	budget budget
	begin  generated.TxnBeginRequest
	// The store's transaction. The link is nil if there is none.
	link   *link
	target rpc.Target
	// The store may still work on a call that was given up.
	hasAbandonedCall bool
	// The calls that wait for their answers. There are none between two attempts.
	callsInFlight int
	// Its permit at a gate of retries. The budget has its permit among the client's transactions.
	retrying permit
	// The memory for the writes of the present attempt.
	holding      holding
	mayHoldLocks bool
	// The client asks for the outcome of a lost commit.
	asksOutcome bool
	isRetry     bool
	// The key at which the transaction counts for the pauses of keys, or nil.
	lockedKey *string
}

func (c *Client) newSession(b budget, call string, opts []Option) (*session, *Error) {
	o, err := parseOptions(call, txnOptions|replicasOption, opts)
	if err != nil {
		return nil, err
	}
	if c.ctx.Err() != nil {
		return nil, errClientClosed
	}
	enter := func() *Error { return c.admission.enterTransaction(&b) }
	if err := c.admission.enterWork(&b, enter); err != nil {
		return nil, err
	}
	s := &session{client: c, budget: b, begin: o.begin}
	s.begin.FromReplica, s.begin.SignsOfLife = o.has(replicasOption), true
	return s, nil
}

// open begins the store's transaction if there is none.
func (s *session) open() *Error {
	if s.link != nil {
		return nil
	}
	if err := s.client.admission.rejoin(&s.budget); err != nil {
		return err
	}
	for {
		l, err := s.client.stores.link(&s.budget)
		if err != nil {
			return err
		}
		if l.transactions.Add(1) > linkTransactionsMax && !l.isIrreplaceable.Load() {
			l.transactions.Add(-1)
			if err = s.client.stores.outgrow(l, &s.budget); err != nil {
				return err
			}
			continue
		}
		if err = s.beginOn(l); err != nil {
			l.transactions.Add(-1)
		}
		// The client may have left the link just now. Nothing was sent then.
		if !err.isAny(ErrUnavailable) || l.isUsable() {
			return err
		}
	}
}

func (s *session) beginOn(l *link) *Error {
	if err := l.admit(&s.budget, nil); err != nil {
		return err
	}
	s.begin.TimeoutMs = uint32(clamp(int64(s.budget.timeoutMs(rpc.Now())), 1, txnTimeoutMsMax))
	if s.isRetry {
		// A store admits a transaction with an age as a retry.
		age := rpc.Now() - s.budget.began()
		s.begin.AgeUs = uint32(clamp(age.Microseconds(), 1, math.MaxUint32))
	}
	s.budget.place.noteTimeout(milliseconds(s.begin.TimeoutMs))
	target, failure := l.conn.Open(s.budget.ctx, &rpc.Call{
		Target: l.services[txnService], Method: generated.MethodTxnBegin, Params: &s.begin,
		Deadline: s.budget.deadline,
	})
	if failure != nil {
		return fromFailure(failure, l.address, reads)
	}
	s.link, s.target = l, target
	return nil
}

// call waits for the answer. If it is given a turn, the session may be released meanwhile.
func (s *session) call(r *request, turn *sync.Mutex) *Error {
	if s.begin.Pessimistic || r.method == generated.MethodTransactionLock ||
		r.method == generated.MethodTransactionLockFree ||
		r.method == generated.MethodTransactionRestart {
		s.mayHoldLocks = true
	}
	s.callsInFlight++
	err := s.link.call(&s.budget, s.target, r, turn)
	s.callsInFlight--
	isUnanswered := err != nil && r.effect == reads && err.Kind == ""
	if isUnanswered && s.link != nil && (err.cause != nil || s.link.isEvacuated.Load()) {
		s.hasAbandonedCall = true
	}
	return err
}

// release drops the store's transaction, which is rolled back unless its commit has arrived.
func (s *session) release() {
	// The store must hear of the release before it gets the writes of the next transaction.
	defer s.client.admission.memoryBudget.leave(&s.holding)
	s.leaveKey()
	if s.link == nil {
		return
	}
	if s.hasAbandonedCall || s.callsInFlight > 0 {
		// A call that waits for a lock would keep the transaction alive.
		s.link.conn.Ping(s.target, generated.MethodTransactionRollback)
	}
	s.link.conn.Release(s.target)
	s.link.transactions.Add(-1)
	s.link, s.hasAbandonedCall, s.mayHoldLocks = nil, false, false
}

func (s *session) close() {
	s.release()
	s.budget.leave()
	s.retrying.leave(s.budget.deadline)
}

// prepareRetry returns nil when the next attempt may begin, or else the transaction's error.
func (s *session) prepareRetry(after *Error) *Error {
	s.isRetry = true
	s.client.admission.limit.note(after)
	if after.Is(ErrConflict) {
		// The store has dropped the writes, although it keeps the transaction for a restart.
		s.client.admission.memoryBudget.leave(&s.holding)
	}
	if after.Is(ErrConflict) && s.retrying.stall == nil {
		retries := s.client.admission.retriesOf(after.Key)
		b := s.budget
		if err := s.client.admission.enter(retries, &b); err.isAny(ErrTimedOut) {
			return after.because(context.DeadlineExceeded)
		} else if err != nil {
			return err
		}
		s.retrying = b.permit
	}
	// The wait for the keys may fail.
	if s.link != nil && after.Is(ErrConflict) && !s.budget.isNear() && s.restart() == nil {
		return nil
	}
	s.release()
	if errors.Is(s.budget.ctx.Err(), context.Canceled) {
		return ended(context.Canceled, "after this error: "+after.message)
	}
	return s.budget.backOff(after)
}

// restart asks again after giving way in the queue, because the store still has the keys and the
// age.
func (s *session) restart() *Error {
	for {
		results := new(generated.TxnDoneAnswer)
		r := request{effect: reads, method: generated.MethodTransactionRestart, results: results}
		err := s.call(&r, nil)
		if err == nil || err.Kind != "locked" {
			return err
		}
		if err = s.budget.backOff(err); err != nil {
			return err
		}
	}
}

// An attemptState is what one attempt has done so far.
type attemptState struct {
	// It is free while a read waits for its answer, so that further reads can follow that one.
	mu sync.Mutex
	// The commit keeps the mutex, so that nothing is added to the attempt behind it.
	isCommitting bool

	session *session
	unsent  []generated.TxnMutation
	name    TxnName
	scans   openScans
	// What the store will count for the mutations that have no memory yet.
	unreservedBytes int
	// The timestamp of the snapshot, once a read has returned it.
	readTs     uint64
	hasWritten bool
	// Some mutations could not be sent, so the attempt must not commit.
	hasLostWrites bool
	// Only the answer to a denied write says why the later calls are refused.
	denial atomic.Pointer[Error]
}

func (a *attemptState) buffer(mutation generated.TxnMutation) {
	if a.name.Key == "" && mutation.Which != generated.TxnMutationIsCheck {
		a.name.Key = mutation.Key
	}
	detach(&mutation)
	a.unsent = append(a.unsent, mutation)
	a.unreservedBytes += sizeOf(&mutation) + mutationOverheadBytes
	if mutation.PutLeased != nil {
		// The lease has an entry for the key too.
		a.unreservedBytes += len(mutation.Key) + mutationOverheadBytes
	}
}

// reserve waits until the connection has memory for the buffered mutations.
func (a *attemptState) reserve() *Error {
	bytes := a.unreservedBytes
	a.unreservedBytes = 0
	return a.session.client.admission.memoryBudget.reserve(a.session, bytes)
}

// A lockWait is the time for which the parts of one lock may wait. The zero value has no limit.
type lockWait struct {
	isLimited bool
	limit     time.Duration
	// When the first part was asked for, or 0.
	began time.Duration
}

func (w *lockWait) params(keys []string) *generated.TransactionLockParams {
	params := &generated.TransactionLockParams{Keys: keys, LimitsWait: w.isLimited}
	if w.isLimited {
		now := rpc.Now()
		if w.began == 0 {
			w.began = now
		}
		left := clamp(w.limit-(now-w.began), 0, milliseconds(txnTimeoutMsMax))
		params.WaitMs = uint32((left + time.Millisecond - 1).Milliseconds())
	}
	return params
}

// get locks the keys if it is given a wait.
func (a *attemptState) get(keys []string, wait *lockWait) ([]generated.TxnFound, *Error) {
	var results generated.TxnGetAnswer
	var err *Error
	if wait != nil {
		err = a.lock(keys, wait, &results)
	} else {
		params := &generated.TransactionGetParams{Keys: keys}
		err = a.call(generated.MethodTransactionGet, reads, params, &results)
	}
	if err != nil {
		return nil, err
	}
	a.noteRead(results.StartTs, results.ReadTs)
	return results.Results, checkFound(results.Results, len(keys))
}

// noteRead takes answers in any order. A lock only moves the snapshot forward.
func (a *attemptState) noteRead(startTs, readTs uint64) {
	a.name.Start = Timestamp(startTs)
	if readTs > a.readTs {
		a.readTs = readTs
	}
}

// lock needs the keys in their order.
func (a *attemptState) lock(keys []string, wait *lockWait, results *generated.TxnGetAnswer) *Error {
	s := a.session
	isFirstStep := s.link == nil && len(keys) > 0
	if isFirstStep {
		if err := s.enterKey(keys[0], wait); err != nil {
			return err
		}
	}
	err := a.call(generated.MethodTransactionLock, reads, wait.params(keys), results)
	if err != nil {
		s.noteLockError(err, isFirstStep)
	}
	return err
}

func (a *attemptState) page(scan *openScan, q pageQuery, results *generated.TxnScanAnswer) *Error {
	scan.rest = q.Range
	// The writes may give the scan its id.
	err := a.flush()
	if err == nil {
		params := q.txnRequest()
		params.ScanId = scan.id
		err = a.ask(generated.MethodTransactionScan, reads, params, results)
	}
	if err == nil {
		a.noteRead(results.StartTs, results.ReadTs)
	}
	if err != nil || results.Page.ResumeKey == "" || len(results.Page.Pairs) >= q.left {
		a.scans.end(scan)
	}
	return err
}

// learnStart takes a round trip if no read has brought the attempt's start.
func (a *attemptState) learnStart() (err *Error) {
	if a.readTs == 0 {
		_, err = a.get(nil, nil)
	}
	return err
}

func (a *attemptState) commit() (Timestamp, *Error) {
	a.isCommitting = true
	effect := commits
	if !a.hasWritten && len(a.unsent) == 0 {
		if a.readTs != 0 {
			return Timestamp(a.readTs), nil
		}
		effect = reads
	}
	if a.name.Key != "" {
		if err := a.learnStart(); err != nil {
			return 0, err
		}
	}
	s := a.session
	var results generated.TxnCommitAnswer
	params := &generated.TransactionCommitParams{}
	s.budget.asksOutcome = s.asksOutcome && a.name.isKnown()
	err := a.call(generated.MethodTransactionCommit, effect, params, &results)
	if err == nil {
		return Timestamp(results.CommittedTs), nil
	}
	if err.Is(ErrUndetermined) && a.name.isKnown() {
		err.Txn = a.publishName()
	}
	return 0, err
}

// publishName returns the attempt's name for the user, who may ask for its outcome at any time.
func (a *attemptState) publishName() TxnName {
	s := a.session
	s.client.stores.origins.transactions.note(uint64(a.name.Start), s.budget.cluster)
	return a.name
}

func (a *attemptState) call(
	method wire.Method, effect effect, params wire.Value, results answer,
) *Error {
	if err := a.flush(); err != nil {
		return err
	}
	return a.ask(method, effect, params, results)
}

// flush begins the store's transaction, and sends the buffered mutations.
func (a *attemptState) flush() *Error {
	if err := a.session.budget.check(rpc.Now()); err != nil {
		return err
	}
	// A transaction that has not begun waits first, so that its snapshot is recent.
	if err := a.reserve(); err != nil {
		return err
	}
	if err := a.session.open(); err != nil {
		return err
	}
	for len(a.unsent) > 0 {
		if err := a.write(); err != nil {
			a.hasLostWrites = true
			return err
		}
	}
	return nil
}

func (a *attemptState) ask(
	method wire.Method, effect effect, params wire.Value, results answer,
) *Error {
	r := request{effect: effect, method: method, params: params, results: results}
	turn := &a.mu
	if a.isCommitting {
		turn = nil
	}
	err := a.session.call(&r, turn)
	if denial := a.denial.Load(); denial != nil && err.isAny(ErrInvalidArgument) {
		return denial
	}
	return err
}

// write sends some of the buffered mutations. If the store refuses them, it refuses the commit.
func (a *attemptState) write() *Error {
	countMax, err := a.scans.announce(a.send, clamp(len(a.unsent), 1, writeMutationsMax))
	if err != nil {
		return err
	}
	count, size := 0, 0
	for count < countMax && size < writeBytesMax {
		size += sizeOf(&a.unsent[count])
		count++
	}
	params := &generated.TransactionWriteParams{Mutations: a.unsent[:count]}
	if err := a.send(generated.MethodTransactionWrite, params, a.noteDenial); err != nil {
		return err
	}
	a.scans.noteSent(count)
	a.unsent, a.hasWritten = a.unsent[count:], true
	a.session.client.admission.memoryBudget.noteWrite(&a.session.holding)
	return nil
}

func (a *attemptState) send(
	method wire.Method, params wire.Value, onException func(*rpc.Exception),
) *Error {
	s := a.session
	if err := s.link.admit(&s.budget, params); err != nil {
		return err
	}
	failure := s.link.conn.Send(s.budget.ctx, &rpc.Call{
		Target:   s.target,
		Method:   method,
		Params:   params,
		Deadline: s.budget.deadline,
	}, onException)
	if failure != nil {
		return fromFailure(failure, s.link.address, reads)
	}
	return nil
}

func (a *attemptState) noteDenial(exception *rpc.Exception) {
	if strings.HasPrefix(exception.Reason, deniedWords) {
		a.denial.CompareAndSwap(nil, newError(ErrPermissionDenied, "%s", exception.Reason))
	}
}

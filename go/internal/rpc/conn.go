// Package rpc is the part of the RPC protocol of Cap'n Proto that a client of a store needs.
//
// A caller encodes its call into the connection's buffer, and sleeps on a channel. One goroutine
// writes the buffer, and another one decodes the answers into the callers' results.
//
// Invariants:
//   - A question's id is used again only after its Return, or if its call was never sent.
//   - After a call has returned, nothing reads its parameters or writes its results.
//   - A call has no timer and no goroutine. One timer serves the deadlines of the connection.
package rpc

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/wire"
)

const (
	// Callers bound their calls, so only the calls that they have given up can reach this.
	questionsMax = 1 << 16
	// The limit of a message until the store has told its own. It is that before a login.
	firstMessageBytesMax = 32 << 10
)

var epoch = time.Now()

// Now returns the monotonic time of which deadlines are values.
func Now() time.Duration { return time.Since(epoch) }

// A Call is a request, and the place for its answer.
type Call struct {
	Target Target
	Method wire.Method
	// Params and Results may be nil.
	Params  wire.Value
	Results wire.Value
	// Import, if it is not nil, gets the capability that the method returns.
	Import   *Target
	Deadline time.Duration
	// IsUrgent lets a small call pass those that wait for space in the buffer.
	IsUrgent bool
	// Wait is how long the call asks the store to hold its answer. It does not count for Age.
	Wait time.Duration
	// IsRecallable lets Recall fail the call even after it was sent.
	IsRecallable bool
	// IsProbe makes Age and CloseIfUnused ignore the call.
	IsProbe bool
	// IsBackground does so too. The connection also counts as idle beside such a call.
	IsBackground bool
	// Answered, if it is not nil, is closed by the call's Return, even if the caller has gone.
	Answered chan<- struct{}
	// Turn, if it is not nil, is a mutex of the caller that orders its calls. Do unlocks it when
	// the call has its place on the connection, and locks it again before it returns.
	Turn *sync.Mutex
}

// A Conn is a connection to a store. Any goroutine may use it.
type Conn struct {
	socket net.Conn
	// Closed when the connection has ended.
	done     chan struct{}
	progress progress
	// The callers that have their answer and have not run yet, plus one while the reader has
	// messages left. The writer waits for them, so that their next calls share its write.
	resuming   atomic.Int32
	wakeWriter chan struct{}

	mu              sync.Mutex
	err             error
	questions       questions
	outbox          outbox
	sendQueue       sendQueue
	messageBytesMax int
	timer           *time.Timer
	timerDue        time.Duration
	// The argument of Recall, or nil.
	recalled error
	// The recall spares the calls that are bound to this connection.
	sparesBound bool
}

// NewConn takes over a socket, and returns the store's bootstrap capability.
func NewConn(socket net.Conn) (*Conn, Target) {
	c := &Conn{
		socket:          socket,
		done:            make(chan struct{}),
		wakeWriter:      make(chan struct{}, 1),
		messageBytesMax: firstMessageBytesMax,
		timerDue:        never,
	}
	c.timer = time.AfterFunc(never, c.expire)
	id := c.questions.add(question{isKept: true})
	writeBootstrap(&c.outbox.Builder, id)
	go c.readAll()
	go c.writeAll()
	return c, Target{answer, id}
}

// SetMessageBytesMax sets the size of the largest call.
func (c *Conn) SetMessageBytesMax(size uint64) {
	if size > wire.MessageBytesMax/4 {
		size = wire.MessageBytesMax / 4
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.messageBytesMax = int(size)
}

var waiters = sync.Pool{New: func() any { return make(chan *Failure, 1) }}

// Do sends a call, and waits for its answer, its deadline or the end of the context.
func (c *Conn) Do(ctx context.Context, call *Call) *Failure {
	waiter := waiters.Get().(chan *Failure)
	id, failure := c.start(ctx, call, question{
		recipient:    recipient{waiter: waiter, results: call.Results, imported: call.Import},
		isKept:       call.Import != nil,
		answered:     call.Answered,
		deadline:     call.Deadline,
		age:          -call.Wait,
		isRecallable: call.IsRecallable,
		isProbe:      call.IsProbe,
		isBackground: call.IsBackground,
		isHeld:       call.Wait > 0,
	})
	if failure == nil {
		if turn := call.Turn; turn != nil {
			turn.Unlock()
			defer turn.Lock()
		}
		failure = c.wait(ctx, id, waiter)
	}
	waiters.Put(waiter)
	return failure
}

// Send sends a call without waiting for its answer. If the store answers with an exception,
// onException gets it on the reader's goroutine.
func (c *Conn) Send(ctx context.Context, call *Call, onException func(*Exception)) *Failure {
	_, failure := c.start(ctx, call, question{recipient: recipient{onException: onException}})
	return failure
}

// Ping sends a call without parameters. It never waits.
func (c *Conn) Ping(target Target, method wire.Method) {
	call := Call{Target: target, Method: method, IsUrgent: true}
	c.start(context.Background(), &call, question{isPing: true})
}

// Open sends a call that returns a capability, which takes calls at once. It needs a Release.
func (c *Conn) Open(ctx context.Context, call *Call) (Target, *Failure) {
	id, failure := c.start(ctx, call, question{isKept: true, isOpen: true})
	return Target{answerField, id}, failure
}

// Release drops a capability that Open has returned.
func (c *Conn) Release(target Target) {
	c.mu.Lock()
	if c.err == nil {
		writeFinish(&c.outbox.Builder, target.id)
		c.questions.release(target.id)
	}
	c.mu.Unlock()
	c.flushSoon()
}

// Activity is what a connection is doing.
type Activity struct {
	// Progress grows while the latest probe may be queued behind calls or large answers.
	Progress uint64
	// Unanswered includes the calls that their callers have given up.
	Unanswered int
	// Open counts the capabilities that await their Release.
	Open int
}

// Activity returns what the connection is doing now.
func (c *Conn) Activity() Activity {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Activity{c.progress.count.Load(), c.questions.unanswered, c.questions.open}
}

// Age adds a time to the age of each unanswered call, and returns the largest age. So a call need
// not read a clock. Calls that their callers have given up count too.
func (c *Conn) Age(step time.Duration) (oldest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.questions.byID {
		if q := &c.questions.byID[id]; q.isUnanswered && q.isOfUser() {
			q.age += step
			if q.age > oldest {
				oldest = q.age
			}
		}
	}
	return oldest
}

// Recall fails the calls that are recallable or not yet sent, and all later ones but pings. The
// other calls still get their answers.
func (c *Conn) Recall(cause error) { c.recall(cause, false) }

// RecallUnbound is like Recall, but lets probes and the calls of open capabilities go on.
func (c *Conn) RecallUnbound(cause error) { c.recall(cause, true) }

func (c *Conn) recall(cause error, sparesBound bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recalled = cause
	c.sparesBound = sparesBound
	for id := range c.questions.byID {
		q := &c.questions.byID[id]
		mayLeave := q.isRecallable || q.write == c.outbox.write
		if waiter := q.waiter; waiter != nil && mayLeave && c.isRecalled(q.isBound) {
			c.wake(waiter, c.abandon(uint32(id), cause))
		}
	}
	c.sendQueue.wakeAll()
}

func (c *Conn) isRecalled(isBound bool) bool {
	return c.recalled != nil && !(isBound && c.sparesBound)
}

// Done returns a channel that is closed when the connection has ended.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Close ends the connection, and fails its calls with the cause.
func (c *Conn) Close(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked(cause)
}

// CloseIfUnused ends the connection unless a caller waits or a capability is open.
func (c *Conn) CloseIfUnused() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.questions.open == 0 && !c.questions.hasWaiter() {
		c.closeLocked(errUnused)
	}
}

func (c *Conn) closeLocked(cause error) {
	if c.err != nil {
		return
	}
	c.err = cause
	close(c.done)
	c.timer.Stop()
	for id := range c.questions.byID {
		if waiter := c.questions.byID[id].waiter; waiter != nil {
			c.wake(waiter, c.abandon(uint32(id), cause))
		}
	}
	c.questions = questions{}
	c.outbox = outbox{}
	// TLS first writes an alert, for which a store that does not read leaves no space.
	go c.socket.Close()
}

// start encodes a call as soon as the buffer has space.
func (c *Conn) start(ctx context.Context, call *Call, q question) (uint32, *Failure) {
	q.isBound = call.IsProbe || call.Target.isOpened()
	c.mu.Lock()
	if !call.IsUrgent && (!c.hasCapacity() || c.sendQueue.callers.Len() > 0) {
		if err := c.waitForCapacity(ctx, call.Deadline, q.isBound); err != nil {
			c.mu.Unlock()
			return 0, &Failure{Cause: err}
		}
	}
	id, err := c.encode(call, q)
	isFull := len(c.outbox.Bytes) >= writeBytesMin
	c.mu.Unlock()
	if err != nil {
		return 0, &Failure{Cause: err}
	}
	if isFull || c.resuming.Load() == 0 {
		c.flush()
	}
	return id, nil
}

func (c *Conn) encode(call *Call, q question) (uint32, error) {
	if c.questions.unanswered >= questionsMax {
		c.closeLocked(errUnanswered)
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.isRecalled(q.isBound) && !q.isPing {
		return 0, c.recalled
	}
	if c.questions.unanswered == c.questions.background {
		c.outbox.followsIdle = true
	}
	id := c.questions.nextID()
	q.write, q.bytes.start = c.outbox.write, len(c.outbox.Bytes)
	if err := writeCall(&c.outbox.Builder, id, call, c.messageBytesMax); err != nil {
		return 0, err
	}
	q.bytes.end = len(c.outbox.Bytes)
	if q.bytes.end-q.bytes.start > smallBytesMax {
		q.refusedBy = refusedBy(call)
	}
	c.questions.add(q)
	if q.isProbe {
		c.progress.noteProbe(q.write)
	}
	if q.waiter != nil {
		c.armTimer(q.deadline)
	}
	return id, nil
}

func (c *Conn) wait(ctx context.Context, id uint32, waiter chan *Failure) (failure *Failure) {
	if ended := ctx.Done(); ended == nil {
		failure = <-waiter
	} else {
		select {
		case failure = <-waiter:
		case <-ended:
			if failure = c.cancel(id, waiter, ctx.Err()); failure != nil {
				return failure
			}
			failure = <-waiter
		}
	}
	c.resumed()
	return failure
}

// cancel gives a call up. It returns nil if the waiter is about to get its answer.
func (c *Conn) cancel(id uint32, waiter chan *Failure, cause error) *Failure {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || c.questions.byID[id].waiter != waiter {
		return nil
	}
	return c.abandon(id, cause)
}

// abandon separates a question from its caller, and takes its call back if it is not yet sent.
func (c *Conn) abandon(id uint32, cause error) *Failure {
	q := &c.questions.byID[id]
	q.recipient = recipient{}
	isSent := q.write != c.outbox.write
	if !isSent {
		c.outbox.withdraw(q.bytes)
		c.questions.uncount(q)
		c.questions.remove(id)
	}
	return &Failure{Cause: cause, IsSent: isSent}
}

func (c *Conn) wake(waiter chan *Failure, failure *Failure) {
	c.resuming.Add(1)
	waiter <- failure
}

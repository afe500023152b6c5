package pinion

// Callers wait here before they encode anything, so a crowd of them takes little memory. Calls that
// can wait for each other have separate gates.

import (
	"context"
	"hash/maphash"
	"sync"
	"time"

	"pinion.invalid/pinion/internal/rpc"
)

const (
	// A store stops reading from a connection that has 1,024 calls in flight.
	pointCallsMax   = 512
	atomicWritesMax = 128
	watchCallsMax   = 256
	// For each depth of nesting. The outermost transactions fit one connection.
	transactionsMax = 1000
	// A crowd of retries slows down the owner of their key. Keys share this many gates.
	retryGates       = 64
	retriesOfGateMax = 16

	// A waiter with less time than this, or than a quarter of what it had, gives up. Its answer
	// would probably be late.
	admittedTimeMin = 100 * time.Millisecond
	alarmStep       = 10 * time.Millisecond
)

// A gate admits a bounded number of callers in the order of their arrival. A nil gate admits all.
type gate chan struct{}

func (g gate) leave() {
	if g != nil {
		<-g
	}
}

type admission struct {
	point, atomicWrites, watches, transactions gate
	// The transactions that are nested in one other, in two others, and so on.
	nested [nestedGates]gate

	pauses       pauses
	keys         keyPauses
	memoryBudget memoryBudget
	large        *largeWrites
	small        *smallWrites
	// Only these gates let late waiters give way. The calls of the others wait by their nature.
	paces   map[gate]*pace
	stalls  map[gate]*stall
	retries [retryGates]gate
	seed    maphash.Seed
	alarms  alarms
	limit   recentLimit
	closed  <-chan struct{}
}

func newAdmission(closed <-chan struct{}) *admission {
	a := &admission{
		point:        make(gate, pointCallsMax),
		atomicWrites: make(gate, atomicWritesMax),
		watches:      make(gate, watchCallsMax),
		transactions: make(gate, transactionsMax),
		memoryBudget: memoryBudget{stallTime: stallTimeMax},
		large:        newLargeWrites(),
		small:        newSmallWrites(),
		keys:         keyPauses{inFlight: map[string]int{}, paused: map[string]keyPause{}},
		seed:         maphash.MakeSeed(),
		closed:       closed,
	}
	a.paces = map[gate]*pace{a.point: {}, a.atomicWrites: {}, a.transactions: {}, a.small.gate: {}}
	for i := range a.nested {
		a.nested[i] = make(gate, transactionsMax)
		a.paces[a.nested[i]] = &pace{}
	}
	for i := range a.retries {
		a.retries[i] = make(gate, retriesOfGateMax)
	}
	return a
}

// watchForStalls gives each gate its stall.
func (a *admission) watchForStalls(stores *stores) {
	relieve := func(isStalled func() bool) bool { return stores.relieve(&a.limit, isStalled) }
	// A retry keeps the link of its transaction.
	hasCapacity := func(func() bool) bool { return true }
	a.stalls = map[gate]*stall{}
	add := func(g gate, patience time.Duration, addCapacity func(func() bool) bool) {
		a.stalls[g] = &stall{gate: g, patience: patience, limit: &a.limit, addCapacity: addCapacity}
	}
	add(a.point, stallPatience, relieve)
	add(a.atomicWrites, stallPatience, relieve)
	add(a.transactions, stallPatience, relieve)
	add(a.watches, longStallPatience, relieve)
	add(a.large.calls, longStallPatience, func(isStalled func() bool) bool {
		// During a pause, no write is in flight.
		isRelieved := len(a.large.calls) > 0 && relieve(isStalled)
		if isRelieved {
			a.large.setAside()
		}
		return isRelieved
	})
	for _, g := range a.nested {
		add(g, stallPatience, relieve)
	}
	for _, g := range a.retries {
		add(g, longStallPatience, hasCapacity)
	}
}

func (a *admission) retriesOf(key string) gate {
	return a.retries[maphash.String(a.seed, key)%retryGates]
}

// All waiters share these errors, because there may be millions of them.
var (
	errLateInQueue     = ended(context.DeadlineExceeded, "behind the client's other calls")
	errCanceledInQueue = ended(context.Canceled, "behind the client's other calls")
	errClientClosed    = newError(ErrClosed, "the client is closed")
)

// enter waits for a gate. Unless it fails, the caller must leave the budget's permit, or else the
// gate if that has no stall.
func (a *admission) enter(g gate, b *budget) *Error {
	if g == nil {
		return nil
	}
	s := a.stalls[g]
	select {
	case g <- struct{}{}:
	default:
		if err := a.wait(g, s, b); err != nil {
			return err
		}
	}
	if s != nil {
		b.permit = s.take()
	}
	return nil
}

// rejoin makes a caller that was set aside wait again, before it uses the current link.
func (a *admission) rejoin(b *budget) *Error {
	if !b.permit.isAside() {
		return nil
	}
	g := b.permit.stall.gate
	// The deadline 0 keeps this from counting as progress.
	b.permit.leave(0)
	return a.enter(g, b)
}

func (a *admission) wait(g gate, s *stall, b *budget) *Error {
	if s != nil {
		s.join()
		defer s.part()
	}
	latest := b.deadline - clamp(b.left()/4, 0, admittedTimeMin)
	p := a.paces[g]
	if p != nil {
		p.join(rpc.Now(), b.deadline)
		defer p.leave()
	}
	select {
	case g <- struct{}{}:
		if s != nil {
			s.hasPassed.Store(true)
		}
		if now := rpc.Now(); now < latest && (p == nil || p.pass(now, b.deadline, a.slotsOf(g))) {
			return nil
		}
		g.leave()
	case <-a.alarms.of(b):
	case <-b.ctx.Done():
		if b.ctx.Err() == context.Canceled {
			return errCanceledInQueue
		}
	case <-a.closed:
		return errClientClosed
	}
	return a.limit.lateInQueue()
}

func (a *admission) slotsOf(g gate) int {
	if g == a.small.gate {
		return a.small.slots()
	}
	return cap(g)
}

// alarms gives the callers whose deadlines are close together one timer.
type alarms struct {
	mu     sync.Mutex
	byStep map[time.Duration]chan struct{}
}

// of returns a channel that is closed soon after the deadline, or nil if the context ends then.
func (a *alarms) of(b *budget) <-chan struct{} {
	if deadline, ok := b.ctx.Deadline(); ok && time.Until(deadline) < b.left()+alarmStep {
		return nil
	}
	step := b.deadline/alarmStep + 1
	a.mu.Lock()
	defer a.mu.Unlock()
	if alarm, ok := a.byStep[step]; ok {
		return alarm
	}
	if a.byStep == nil {
		a.byStep = map[time.Duration]chan struct{}{}
	}
	alarm := make(chan struct{})
	a.byStep[step] = alarm
	time.AfterFunc(step*alarmStep-rpc.Now(), func() {
		a.mu.Lock()
		delete(a.byStep, step)
		a.mu.Unlock()
		close(alarm)
	})
	return alarm
}

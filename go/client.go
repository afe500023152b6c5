// Package pinion is a client of Pinion, a distributed transactional key-value store.
//
// A [Client] sends everything to one store, which routes it. It fails over to the next address, and
// returns when an earlier one serves. Goroutines should share one client, because their calls then
// share system calls.
//
// Keys are strings of any bytes. Values are slices: nil stands for an absent key, and an empty
// value is not nil. The client keeps no slice of the caller's after a call has returned.
//
// Raw and transactional keys are different keys, even if their bytes are equal. [Client.Get],
// [Client.Put], batches, [Client.Scan] and [Client.Watch] use raw keys. Transactions, snapshots,
// atomic writes, leases and locks use transactional ones.
//
// A call retries until its context's deadline, or for the client's timeout if there is none. It
// never repeats a write whose outcome is unknown, and returns [ErrUndetermined] instead.
package pinion

import (
	"context"
	"hash/maphash"
	"os"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

const (
	defaultTimeout  = 10 * time.Second
	defaultFailover = 3 * time.Second
	// A store keeps less of a client's name.
	nameBytesMax = 256
	// A question gives each store a share of its time, because one that hangs uses all it gets.
	questionShare      = 4
	questionTryTimeMin = 250 * time.Millisecond
	questionTryTimeMax = 3 * time.Second
)

// A Client is a client of one cluster. It is safe for concurrent use.
type Client struct {
	timeout    time.Duration
	family     generated.CommonFamily
	stores     *stores
	admission  *admission
	renewals   *renewals
	waitQueues *waitQueues
	notices    *notices
	// The number of calls of Watcher.Next that are under way.
	polls atomic.Int64
	// Ends when the client is closed.
	ctx    context.Context
	cancel context.CancelFunc
}

// A ClientOption is a setting for [New].
type ClientOption func(*settings)

type settings struct {
	timeout, failover  time.Duration
	family, certs      string
	token, tokenSource string
	description        generated.PinionDescribeParams
	discovers, follows bool
	// It is nil if the user has given none.
	clusterID *string
	onNotice  func(Notice)
}

// WithTimeout sets the time for a call, a page of a scan or a transaction, with all retries, if its
// context has no deadline. The default is 10 s.
func WithTimeout(timeout time.Duration) ClientOption {
	return func(s *settings) { s.timeout = timeout }
}

// WithFailoverAfter sets how long a store may be silent before the client leaves it. The default is
// 3 s. It must exceed the time that the largest request takes to arrive.
func WithFailoverAfter(silence time.Duration) ClientOption {
	return func(s *settings) { s.failover = silence }
}

// WithFamily sets the column family of raw keys: "default", "lock" or "write".
func WithFamily(family string) ClientOption {
	return func(s *settings) { s.family = family }
}

// WithCerts sets the folder of certificates. The default is the variable PINION_CERTS. Without a
// folder there is no TLS. The client reads the folder again for each new connection.
func WithCerts(folder string) ClientOption {
	return func(s *settings) { s.certs = folder }
}

// WithToken sets a user's token, which needs TLS. The default is the variable PINION_TOKEN, or else
// the file "token" in the folder of certificates.
func WithToken(token string) ClientOption {
	return func(s *settings) { s.token, s.tokenSource = token, "the argument of WithToken" }
}

// WithName names the client's connections in "pinion cluster clients" and in the stores' logs.
func WithName(name string) ClientOption {
	if len(name) > nameBytesMax {
		name = name[:nameBytesMax]
	}
	return func(s *settings) { s.description.Name = wire.Text(name) }
}

// WithLowPriority lets the client's calls wait while a store has other callers.
func WithLowPriority() ClientOption {
	return func(s *settings) { s.description.LowPriority = true }
}

// WithDiscovery lets the client learn the cluster's stores, and prefer them to the given addresses,
// in a random order of its own. Clients then spread by themselves, and outlast the replacement of
// all stores. A learned address that the client cannot reach delays no call. After its first call,
// the client keeps a connection for this even while it is idle.
func WithDiscovery() ClientOption {
	return func(s *settings) { s.discovers = true }
}

// WithClusterID makes the client use only this cluster. The id has 16 hexadecimal digits, as
// "pinion init" prints it. Without an id, the client uses only the first cluster that it reaches.
//
// If only other clusters answer, a call fails with [ErrStore] and the Code "clusterNotMatch": at
// once if all addresses lead to them, and otherwise at its deadline.
func WithClusterID(id string) ClientOption {
	return func(s *settings) { s.clusterID = &id }
}

// WithFollowReplacedCluster is for tests that replace their cluster. The client follows another one
// if all addresses lead there, or if its own has been out of reach for the client's timeout.
// Leases, locks and watches are then lost, and open transactions, snapshots, scans and waits for
// locks fail. It cannot be combined with [WithClusterID].
func WithFollowReplacedCluster() ClientOption {
	return func(s *settings) { s.follows = true }
}

// WithNotices sets a function that hears of failovers, moves, lost leases and unknown outcomes. It
// gets one [Notice] at a time, in order, on another goroutine, and possibly after [Client.Close].
// It may call the client. Its panics are ignored, and it misses notices while 4,096 wait for it.
func WithNotices(callback func(Notice)) ClientOption {
	return func(s *settings) { s.onNotice = callback }
}

var families = map[string]generated.CommonFamily{
	"default": generated.CommonFamilyDefault,
	"lock":    generated.CommonFamilyLock,
	"write":   generated.CommonFamilyWrite,
}

// New returns a client of the stores at the addresses. An element is HOST:PORT, or several with
// commas between them. The client connects at its first call.
func New(addresses []string, opts ...ClientOption) (*Client, error) {
	s := settings{timeout: defaultTimeout, failover: defaultFailover, family: "default"}
	s.certs = os.Getenv("PINION_CERTS")
	s.token, s.tokenSource = os.Getenv("PINION_TOKEN"), "PINION_TOKEN"
	for _, option := range opts {
		option(&s)
	}
	family, ok := families[s.family]
	if !ok {
		return nil, invalid(`the family must be "default", "lock" or "write", not %q`, s.family)
	}
	if s.timeout <= 0 || s.failover <= 0 {
		return nil, invalid("the times of WithTimeout and WithFailoverAfter must be positive")
	}
	addresses, err := parseAddresses(addresses)
	if err != nil {
		return nil, err
	}
	wanted := wantedCluster{follows: s.follows}
	if s.clusterID != nil {
		if s.follows {
			return nil, invalid("give only one of WithClusterID and WithFollowReplacedCluster")
		}
		if wanted, err = parseClusterID(*s.clusterID); err != nil {
			return nil, err
		}
	}
	credentials, err := newCredentials(s.certs, s.token, s.tokenSource)
	if err != nil {
		return nil, err
	}
	c := &Client{timeout: clamp(s.timeout, 0, durationMax), family: family}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.admission = newAdmission(c.ctx.Done())
	c.notices = &notices{callback: s.onNotice, ctx: c.ctx}
	c.stores = &stores{
		dialer:     dialer{credentials, clamp(s.failover, 0, durationMax), s.description, names{}},
		alarms:     &c.admission.alarms,
		ctx:        c.ctx,
		limit:      &c.admission.limit,
		pauses:     &c.admission.pauses,
		notices:    c.notices,
		order:      order{salt: maphash.MakeSeed(), given: addresses},
		membership: membership{wanted: wanted, patience: c.timeout},
		failback:   failback{returnPeriod: returnPeriodMin},
		discovery:  discovery{isOn: s.discovers},
		links:      map[*link]struct{}{},
	}
	c.admission.pauses.current = &c.stores.current
	c.admission.watchForStalls(c.stores)
	c.renewals = newRenewals(c)
	c.waitQueues = &waitQueues{client: c, byName: map[string]*waitQueue{}}
	return c, nil
}

// Close ends the connections. Calls in flight fail, and open transactions are rolled back. Leases
// and locks that are still held are lost, and end after their time to live. It returns nil.
func (c *Client) Close() error {
	c.renewals.awaitRevocations()
	c.cancel()
	c.stores.close()
	c.renewals.loseAll()
	return nil
}

// do makes a call with a budget of its own.
func (c *Client) do(ctx context.Context, g gate, r *request) *Error {
	b := newBudget(ctx, c.timeout)
	return c.call(&b, g, r)
}

// doPage makes a call for one page, with a budget of its own. All pages come from one cluster.
func (c *Client) doPage(ctx context.Context, g gate, r *request, origin **cluster) *Error {
	b := newBudget(ctx, c.timeout).in(*origin)
	err := c.call(&b, g, r)
	*origin = b.cluster
	return err
}

// call repeats a request only after errors that say that nothing was changed.
func (c *Client) call(b *budget, g gate, r *request) *Error {
	if err := c.admission.enter(g, b); err != nil {
		return err
	}
	if g != nil {
		defer b.leave()
	}
	for isFirst := true; ; isFirst = false {
		l, err := c.stores.link(b)
		if err != nil {
			return err
		}
		if err = l.callService(b, r); err == nil {
			return nil
		}
		c.admission.limit.note(err)
		// A store has its own bound on a call's time, which may be less than the caller's.
		if err.isOverload || !err.Retryable && (!err.Is(ErrTimedOut) || b.isNear()) {
			return c.notices.noteResult(err)
		}
		// The first try may have met a connection that had just ended.
		if isFirst && !l.isUsable() && r.effect == reads && !b.permit.isAside() {
			continue
		}
		if err = c.awaitRetry(b, err); err != nil {
			return err
		}
	}
}

// awaitRetry returns nil when the next try of a call may begin, or else the call's error.
func (c *Client) awaitRetry(b *budget, last *Error) *Error {
	if err := b.backOff(last); err != nil {
		return err
	}
	err := c.admission.rejoin(b)
	if err.isAny(ErrTimedOut) {
		return last.because(context.DeadlineExceeded)
	}
	return err
}

// ask makes a call that may always be repeated, at one store after another. It returns how often it
// has tried to send the call.
func (c *Client) ask(b *budget, g gate, r *request) (tries int, err *Error) {
	if err := c.admission.enter(g, b); err != nil {
		return 0, err
	}
	if g != nil {
		defer b.leave()
	}
	share := tryTime(b.left())
	for {
		var l *link
		if l, err = c.stores.link(b); err != nil {
			return tries, err
		}
		tries++
		try := b.within(share)
		err = l.callService(&try, r)
		b.cluster = try.cluster
		asksOutcome := r.method == generated.MethodTxnOutcome
		if !err.isTransient() || asksOutcome && err.Kind == "rolledBack" {
			return tries, err
		}
		if err = c.awaitRetry(b, err); err != nil {
			return tries, err
		}
	}
}

// tryTime returns how long a question waits for one store before it goes to the next.
func tryTime(left time.Duration) time.Duration {
	return clamp(left/questionShare, questionTryTimeMin, questionTryTimeMax)
}

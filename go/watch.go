package pinion

import (
	"context"
	"sort"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

// The store's limit for the wait of one call.
const pollWaitMax = time.Second

// An EventType says what an event has done.
type EventType int

// The types of events.
const (
	EventPut EventType = iota + 1
	EventDelete
	// EventDeleteRange has removed the raw keys from Key to before End.
	EventDeleteRange
)

// An Event is a change of a key.
type Event struct {
	Type  EventType
	Key   string
	Value []byte
	// End is the end of a deleted range. Empty is no end.
	End string
	// Expiry is when a raw value expires. It is zero for one that does not.
	Expiry time.Time
	// Start and Commit together identify the transaction of a transactional change.
	Start, Commit Timestamp
}

// A Watcher reads the changes of a range, and resumes at any store. It asks only during Next, and
// holds nothing at the store, so it needs no closing. It is not safe for concurrent use.
type Watcher struct {
	client *Client
	// The next call. It has the position after the first one.
	params generated.WatchNextRequest
	mark   Timestamp
	// The cluster of the position, or nil.
	cluster *cluster
	// The events above the mark. The store may send them again.
	pending map[eventName]Event
	// The events of the first call, and the mark before them.
	early     []Event
	earlyMark Timestamp
}

type eventName struct {
	commit, start Timestamp
	key           string
}

// Watch begins to watch raw keys. The watcher gets all changes after this call, or those
// [AfterPosition]. The context bounds only this call.
func (c *Client) Watch(ctx context.Context, keys Range, opts ...Option) (*Watcher, error) {
	o, err := parseOptions("Watch", positionOption, opts)
	if err != nil {
		return nil, err
	}
	b := newBudget(ctx, c.timeout)
	w, err := c.watch(&b, keys, &generated.WatchKeys{Raw: c.family}, o)
	return w, err.public()
}

// TxnWatch begins to watch transactional keys. The watcher gets all commits after this call, or
// those [AfterTimestamp]. The context bounds only this call.
func (c *Client) TxnWatch(ctx context.Context, keys Range, opts ...Option) (*Watcher, error) {
	o, err := parseOptions("TxnWatch", afterOption, opts)
	if err != nil {
		return nil, err
	}
	b := newBudget(ctx, c.timeout)
	if o.has(afterOption) {
		b.cluster = c.stores.cluster.Load()
	}
	w, err := c.watch(&b, keys, transactionalKeys, o)
	return w, err.public()
}

var transactionalKeys = &generated.WatchKeys{Which: generated.WatchKeysIsTransactional}

func (c *Client) watch(
	b *budget, r Range, keys *generated.WatchKeys, o *options,
) (*Watcher, *Error) {
	if r.isEmpty() {
		return nil, invalid("the range to watch is empty")
	}
	w := &Watcher{client: c, mark: o.timestamp, earlyMark: o.timestamp}
	w.params = generated.WatchNextRequest{Keys: keys, Start: r.Start, End: r.End}
	if o.has(positionOption) {
		w.params.Which, w.params.Position = generated.WatchNextRequestIsPosition, o.position
		w.cluster = c.stores.cluster.Load()
		return w, nil
	}
	if o.has(afterOption) {
		w.params.Which, w.params.AfterTs = generated.WatchNextRequestIsAfterTs, uint64(o.timestamp)
	}
	var err *Error
	if w.early, err = w.poll(b, c.admission.point, 0); err != nil {
		return nil, err
	}
	return w, nil
}

// Next waits for the next changes, and returns at least one. Transactional changes come as whole
// transactions, in the order of their commits.
//
// It waits as long as the context lasts, but fails if no store serves it for the client's timeout.
// After any error but [ErrWatchLost] it may be called again, and loses nothing.
func (w *Watcher) Next(ctx context.Context) ([]Event, error) {
	for {
		if events, err := w.next(ctx, durationMax); err != nil || len(events) > 0 {
			return events, err.public()
		}
	}
}

// Position returns where another watcher of the same raw keys can go on.
func (w *Watcher) Position() []byte { return clone(w.params.Position) }

// Mark returns where another watcher of the same transactional keys can go on. All commits up to it
// were delivered.
func (w *Watcher) Mark() Timestamp {
	if len(w.early) > 0 {
		return w.earlyMark
	}
	return w.mark
}

// next makes one call, which waits for changes no longer than it is told.
func (w *Watcher) next(ctx context.Context, wait time.Duration) ([]Event, *Error) {
	if early := w.early; len(early) > 0 {
		w.early = nil
		return early, nil
	}
	c := w.client
	c.polls.Add(1)
	defer c.polls.Add(-1)
	b := budgetWithin(ctx, c.timeout)
	if err := c.admission.enter(c.admission.watches, &b); err != nil {
		return nil, err
	}
	defer b.leave()
	// Watchers beyond the gate's size take turns. Shorter waits keep a round within a second, and
	// well within the timeout.
	if turns := 1 + (c.polls.Load()-1)/watchCallsMax; turns > 1 {
		wait = clamp(wait, 0, clamp(c.timeout/4, 0, pollWaitMax)/time.Duration(turns))
	}
	return w.poll(&b, nil, clamp(wait, 0, b.left()/2))
}

func (w *Watcher) poll(b *budget, g gate, wait time.Duration) ([]Event, *Error) {
	w.params.WaitMs = uint32(clamp(wait, time.Millisecond, pollWaitMax).Milliseconds())
	var results generated.WatchNextAnswer
	r := request{watchService, reads, generated.MethodWatchNext, &w.params, &results, nil}
	r.timeoutMs = &w.params.TimeoutMs
	if w.cluster != nil {
		b.cluster = w.cluster
	}
	err := w.client.call(b, g, &r)
	w.cluster = b.cluster
	switch {
	case err.isAny(ErrTooOld), err == errClusterLeft:
		lost := newError(ErrWatchLost, "%s", err.message)
		lost.Kind = err.Kind
		return nil, lost
	case err != nil:
		return nil, err
	case results.Which == generated.WatchNextAnswerIsLost:
		return nil, newError(ErrWatchLost, "the stores no longer have the changes after this "+
			"position, or the cluster has gone back: begin a new watch, and scan the range again")
	case len(results.Batch.Position) == 0:
		return nil, newError(ErrProtocol, "a batch of a watch has no position")
	}
	events, err := eventsOf(results.Batch.Events)
	if err != nil {
		return nil, err
	}
	w.params.Which, w.params.Position = generated.WatchNextRequestIsPosition, results.Batch.Position
	if w.params.Keys.Which == generated.WatchKeysIsTransactional {
		events = w.complete(events, Timestamp(results.Batch.Mark))
	}
	return events, nil
}

// complete returns the events that a new mark completes, in the order of their commits.
func (w *Watcher) complete(events []Event, mark Timestamp) (completed []Event) {
	if w.pending == nil {
		w.pending = map[eventName]Event{}
	}
	for _, event := range events {
		if event.Commit > w.mark {
			w.pending[eventName{event.Commit, event.Start, event.Key}] = event
		}
	}
	if mark <= w.mark {
		return nil
	}
	w.mark = mark
	for name, event := range w.pending {
		if name.commit <= mark {
			completed = append(completed, event)
			delete(w.pending, name)
		}
	}
	sort.Slice(completed, func(i, j int) bool {
		a, b := &completed[i], &completed[j]
		if a.Commit != b.Commit {
			return a.Commit < b.Commit
		}
		return a.Start < b.Start || a.Start == b.Start && a.Key < b.Key
	})
	return completed
}

func eventsOf(received []generated.WatchEvent) ([]Event, *Error) {
	events := make([]Event, len(received))
	for i, from := range received {
		event := Event{Key: from.Key}
		event.Start, event.Commit = Timestamp(from.StartTs), Timestamp(from.CommitTs)
		switch from.Which {
		case generated.WatchEventIsPut:
			event.Type, event.Value = EventPut, present(from.Put)
		case generated.WatchEventIsDelete:
			event.Type = EventDelete
		case generated.WatchEventIsDeleteRange:
			event.Type, event.End = EventDeleteRange, from.DeleteRange
		default:
			return nil, fromRefusal(wire.UnknownMember(from.Which), reads)
		}
		if from.ExpiryMs != 0 {
			event.Expiry = time.UnixMilli(int64(from.ExpiryMs))
		}
		events[i] = event
	}
	return events, nil
}

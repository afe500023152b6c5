package pinion

import (
	"context"
	"testing"
	"time"
)

func (f fixture) events(watcher *Watcher, count int) (all []Event) {
	for len(all) < count {
		all = append(all, must(watcher.Next(within(f.t, patience)))...)
	}
	return all
}

func TestARawWatchOutlastsItsContextsAndResumesAtItsPosition(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithCancel(background)
	watcher := must(f.Watch(ctx, Prefix(f.prefix)))
	cancel()
	f.fails(errorOf(watcher.Next(within(t, 50*time.Millisecond))), context.DeadlineExceeded)
	f.ok(f.Put(background, f.key("a"), nil, WithTTL(time.Hour)))
	put := f.events(watcher, 1)[0]
	f.equal([]any{put.Type, put.Value}, []any{EventPut, []byte{}})
	f.equal(put.Expiry.After(time.Now()), true)

	f.ok(f.Delete(background, f.key("a")))
	f.ok(f.DeleteRange(background, Range{f.key("b"), f.key("c")}))
	position := AfterPosition(watcher.Position())
	resumed := must(connect(t).Watch(background, Prefix(f.prefix), position))
	f.equal(f.events(resumed, 2), []Event{
		{Type: EventDelete, Key: f.key("a")},
		{Type: EventDeleteRange, Key: f.key("b"), End: f.key("c")},
	})
}

func TestATransactionalWatchResumesAtItsMark(t *testing.T) {
	f := newFixture(t)
	watcher := must(f.TxnWatch(background, Prefix(f.prefix)))
	must(f.AtomicWrite(background, OpPut(f.key("b"), nil), OpPut(f.key("a"), nil)))
	first := must(watcher.Next(background))
	f.equal([]any{len(first), first[0].Key}, []any{2, f.key("a")})
	mark := watcher.Mark()
	second := must(f.AtomicWrite(background, OpDelete(f.key("a"))))
	resumed := must(f.TxnWatch(background, Prefix(f.prefix), AfterTimestamp(mark)))
	f.equal(resumed.Mark() < second, true)
	event := f.events(resumed, 1)[0]
	f.equal([]any{event.Type, event.Key, event.Commit}, []any{EventDelete, f.key("a"), second})
}

func TestMoreWatchersThanAConnectionHasCalls(t *testing.T) {
	f := alone(t)
	const watchers = 1200
	go func() {
		for f.polls.Load() < watchers && f.ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		f.Put(background, f.key("a"), nil)
	}()
	f.crowd(watchers, func(int) error {
		watcher, err := f.Watch(background, Prefix(f.prefix))
		if err != nil {
			return err
		}
		return errorOf(watcher.Next(within(t, patience)))
	})
}

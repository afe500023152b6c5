package main

// The requests that make clients, and the count of their notices.

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"pinion.invalid/pinion"
)

func (a *adapter) connect(args []string) error {
	if old := a.client.Load(); old != nil {
		old.Close()
	}
	a.replaceOthers(nil)
	counts := new(noticeCounts)
	client, err := pinion.New(args[:1], append(optionsOf(args), pinion.WithNotices(counts.add))...)
	a.connected.Store(&args)
	a.notices.Store(counts)
	a.client.Store(client)
	return err
}

// optionsOf takes the arguments of `connect`.
func optionsOf(args []string) []pinion.ClientOption {
	opts := []pinion.ClientOption{
		pinion.WithTimeout(toTime(args[1])), pinion.WithFailoverAfter(toTime(args[2])),
		pinion.WithCerts(toText(args[3])), pinion.WithToken(toText(args[4])),
	}
	for _, option := range args[5:] {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "discover":
			opts = append(opts, pinion.WithDiscovery())
		case "follow":
			opts = append(opts, pinion.WithFollowReplacedCluster())
		case "cluster":
			opts = append(opts, pinion.WithClusterID(value))
		}
	}
	return opts
}

func (a *adapter) makeOthers(count int) error {
	args := *a.connected.Load()
	addresses := strings.Split(args[0], ",")
	others := make([]*pinion.Client, count)
	for i := range others {
		first := i % len(addresses)
		rotated := append(append([]string{}, addresses[first:]...), addresses[:first]...)
		var err error
		if others[i], err = pinion.New(rotated, optionsOf(args)...); err != nil {
			return err
		}
	}
	a.replaceOthers(others)
	return nil
}

func (a *adapter) replaceOthers(others []*pinion.Client) {
	if old := a.others.Swap(&others); old != nil {
		for _, client := range *old {
			client.Close()
		}
	}
}

func (a *adapter) getWithOthers(ctx context.Context, key string) (err error) {
	others := *a.others.Load()
	errs := make(chan error)
	for _, client := range others {
		go func(client *pinion.Client) { errs <- errorOf(client.Get(ctx, key)) }(client)
	}
	for range others {
		if each := <-errs; each != nil {
			err = each
		}
	}
	return err
}

type noticeCounts struct {
	failovers, lost, undetermined atomic.Int64
}

func (c *noticeCounts) add(notice pinion.Notice) {
	switch notice.Kind {
	case pinion.NoticeFailover:
		c.failovers.Add(1)
	case pinion.NoticeLeaseLost:
		c.lost.Add(1)
	case pinion.NoticeUndetermined:
		c.undetermined.Add(1)
	}
}

func (c *noticeCounts) words() []string {
	return []string{fmt.Sprint(c.failovers.Load(), c.lost.Load(), c.undetermined.Load())}
}

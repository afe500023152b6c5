package rpc

import (
	"container/list"
	"context"
	"time"
)

// A call waits, and is not encoded, while so many bytes wait for the socket.
const unsentBytesMax = 1 << 20

// A roomLine has the callers that wait for room in the outbox, in the order of their arrival. Each
// element is a channel that tells its caller to look again. The connection's mutex guards the line.
type roomLine struct{ callers list.List }

func (l *roomLine) wakeFirst() {
	if first := l.callers.Front(); first != nil {
		signal(first.Value.(chan struct{}))
	}
}

func (l *roomLine) wakeAll() {
	for each := l.callers.Front(); each != nil; each = each.Next() {
		signal(each.Value.(chan struct{}))
	}
}

func signal(channel chan struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

func (c *Conn) hasRoom() bool { return len(c.outbox.Bytes) < unsentBytesMax }

// waitForRoom unlocks the connection until the caller is first in line and the outbox has room.
func (c *Conn) waitForRoom(ctx context.Context, deadline time.Duration) error {
	wake := make(chan struct{}, 1)
	place := c.roomLine.callers.PushBack(wake)
	defer c.roomLine.wakeFirst()
	defer c.roomLine.callers.Remove(place)
	for c.err == nil {
		if c.recalled != nil {
			return c.recalled
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if Now() >= deadline {
			return context.DeadlineExceeded
		}
		if c.hasRoom() && c.roomLine.callers.Front() == place {
			return nil
		}
		c.armTimer(deadline)
		c.mu.Unlock()
		select {
		case <-wake:
		case <-c.done:
		case <-ctx.Done():
		}
		c.mu.Lock()
	}
	return c.err
}

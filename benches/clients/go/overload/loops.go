package main

import (
	"context"
	"errors"
	"log"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"pinion.invalid/pinion"
)

const (
	// An open loop sleeps for at least this time, and then starts all calls that are due.
	tick = time.Millisecond
	// An open loop lets its calls run when it has started so many.
	burstMax = 64
)

// A step counts the calls that were sent while an open loop had one rate.
type step struct {
	Outcomes map[string]int `json:"outcomes"`
}

var outcomes = []string{"succeeded", "late", "refused", "timed_out", "unknown", "failed"}

// closedLoop returns the successes a second, from the end of the warm-up to the last answer.
func closedLoop(clients []*pinion.Client, call workload) float64 {
	begin := time.Now().Add(*warmup)
	var successes atomic.Int64
	var callers sync.WaitGroup
	for i := 0; i < *depth*len(clients); i++ {
		client := clients[i%len(clients)]
		callers.Add(1)
		go func() {
			defer callers.Done()
			for time.Since(begin) < *duration {
				if callWithin(*timeout, call, client) == nil && time.Since(begin) >= 0 {
					successes.Add(1)
				}
			}
		}()
	}
	callers.Wait()
	return float64(successes.Load()) / time.Since(begin).Seconds()
}

// openLoop starts each call when it is due, and gives the calls to the clients in turn. If it falls
// behind, it drops the backlog at the end of a step, so that an overload ends on time.
func openLoop(clients []*pinion.Client, call workload, rates []float64) []step {
	counts := newTally(len(rates))
	length := *duration / time.Duration(len(rates))
	begin := time.Now()
	var calls sync.WaitGroup
	send := func(client *pinion.Client) {
		defer calls.Done()
		sent := time.Now()
		err := callWithin(*deadline, call, client)
		counts.note(int(sent.Sub(begin)/length), err, time.Since(sent) > *deadline)
	}
	started := 0
	for index, perSecond := range rates {
		start := begin.Add(time.Duration(index) * length)
		for taken := 0.0; ; {
			passed := time.Since(start)
			wait := time.Duration(taken/perSecond*float64(time.Second)) - passed
			// The calls of a step's last tick are still sent.
			if passed+wait >= length || passed >= length+2*tick {
				break
			}
			if wait > 0 {
				time.Sleep(wait.Truncate(tick) + tick)
				continue
			}
			calls.Add(1)
			go send(clients[started%len(clients)])
			taken++
			started++
			if started%burstMax == 0 {
				runtime.Gosched()
			}
		}
	}
	calls.Wait()
	return counts.steps
}

func callWithin(limit time.Duration, call workload, client *pinion.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return call(ctx, client)
}

// A tally has the counts of an open loop.
type tally struct {
	mu        sync.Mutex
	steps     []step
	hasWarned bool
}

func newTally(stepCount int) *tally {
	steps := make([]step, stepCount)
	for i := range steps {
		steps[i].Outcomes = map[string]int{}
		for _, outcome := range outcomes {
			steps[i].Outcomes[outcome] = 0
		}
	}
	return &tally{steps: steps}
}

// note counts a call that was sent in the step with this index, unless that is past the end.
func (t *tally) note(index int, err error, isLate bool) {
	outcome := outcomeOf(err, isLate)
	t.mu.Lock()
	defer t.mu.Unlock()
	if index < len(t.steps) {
		t.steps[index].Outcomes[outcome]++
	}
	if outcome == "failed" && !t.hasWarned {
		t.hasWarned = true
		log.Printf("calls failed for another reason than load, the first one with: %v", err)
	}
}

func outcomeOf(err error, isLate bool) string {
	switch {
	case err == nil && isLate:
		return "late"
	case err == nil:
		return "succeeded"
	case errors.Is(err, pinion.ErrUndetermined):
		return "unknown"
	case errors.Is(err, pinion.ErrUnavailable), errors.Is(err, pinion.ErrLockHeld):
		return "refused"
	// A conflict ends a transaction only when no time is left for another try.
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, pinion.ErrConflict):
		return "timed_out"
	default:
		return "failed"
	}
}

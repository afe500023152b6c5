package rpc

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"strconv"
	"testing"
	"time"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/wire"
)

// A peer plays a store, message by message. Its pipe has no buffer, so the writer blocks until the
// peer reads.
type peer struct {
	*testing.T
	socket net.Conn
	conn   *Conn
}

func newPeer(t *testing.T) *peer {
	ours, theirs := net.Pipe()
	theirs.SetDeadline(time.Now().Add(time.Minute))
	conn, _ := NewConn(ours)
	t.Cleanup(func() { conn.Close(io.EOF) })
	p := &peer{t, theirs, conn}
	conn.flush()
	p.expect(bootstrapMessage)
	return p
}

// expect reads a message, and returns its body.
func (p *peer) expect(member uint16) wire.Struct {
	p.Helper()
	var bytes []byte
	for size, _ := wire.Size(nil); len(bytes) < size; size, _ = wire.Size(bytes) {
		more := make([]byte, size-len(bytes))
		if _, err := io.ReadFull(p.socket, more); err != nil {
			p.Fatal(err)
		}
		bytes = append(bytes, more...)
	}
	root := new(wire.Message).Root(bytes)
	if root.Uint16(0) != member {
		p.Fatalf("got a message of kind %d, not %d", root.Uint16(0), member)
	}
	return root.Struct(0)
}

func (p *peer) expectGet(key string) (id uint32) {
	p.Helper()
	call := p.expect(callMessage)
	if got := call.Struct(1).Struct(0).Key(0); got != key {
		p.Fatalf("got a call for %q, not %q", got, key)
	}
	return call.Uint32(0)
}

func (p *peer) answer(id uint32, value string, noFinishNeeded bool) {
	var b wire.Builder
	returned := b.Struct(beginMessage(&b, 1<<20, returnMessage), 2, 1)
	b.Uint32(returned, id)
	b.Bool(returned, noFinishNeededBit, noFinishNeeded)
	results := generated.RawGetAnswer{Which: generated.RawGetAnswerIsValue, Value: []byte(value)}
	results.Encode(&b, b.Struct(returned+16, 0, 2))
	b.End()
	p.socket.Write(b.Bytes)
}

type outcome struct {
	value   string
	failure *Failure
}

func get(ctx context.Context, conn *Conn, key string, timeout time.Duration) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		var results generated.RawGetAnswer
		params := &generated.RawGetRequest{Key: key}
		failure := conn.Do(ctx, &Call{Params: params, Results: &results, Deadline: Now() + timeout})
		done <- outcome{string(results.Value), failure}
	}()
	return done
}

func (p *peer) awaitOutbox(holds func(*outbox) bool) {
	for ; ; time.Sleep(time.Millisecond) {
		p.conn.mu.Lock()
		isReached := holds(&p.conn.outbox)
		p.conn.mu.Unlock()
		if isReached {
			return
		}
	}
}

// block makes the writer wait with a call for the key "blocker".
func (p *peer) block() <-chan outcome {
	blocker := get(background, p.conn, "blocker", time.Minute)
	p.awaitOutbox(func(o *outbox) bool {
		return p.conn.questions.unanswered == 2 && len(o.Bytes) == 0
	})
	return blocker
}

var background = context.Background()

func TestACallThatEndsBeforeItsWriteIsNeverSent(t *testing.T) {
	p := newPeer(t)
	p.block()
	ctx, cancel := context.WithCancel(background)
	canceled := get(ctx, p.conn, "canceled", time.Minute)
	p.awaitOutbox(func(o *outbox) bool { return len(o.Bytes) > 0 })
	kept := get(background, p.conn, "kept", time.Minute)
	late := <-get(background, p.conn, "late", 10*time.Millisecond)
	cancel()
	outcomes := map[error]outcome{context.Canceled: <-canceled, context.DeadlineExceeded: late}
	for cause, got := range outcomes {
		if got.failure.Cause != cause || got.failure.IsSent {
			t.Fatalf("got %+v, not %v", *got.failure, cause)
		}
	}
	p.expectGet("blocker")
	p.answer(p.expectGet("kept"), "value", true)
	if got := <-kept; got != (outcome{value: "value"}) {
		t.Fatalf("got %+v", got)
	}
	get(background, p.conn, "next", time.Minute)
	p.expectGet("next")
}

func TestALostConnectionTellsSentCallsFromUnsentOnes(t *testing.T) {
	p := newPeer(t)
	sent := p.block()
	unsent := get(background, p.conn, "unsent", time.Minute)
	p.awaitOutbox(func(o *outbox) bool { return len(o.Bytes) > 0 })
	p.socket.Close()
	if !(<-sent).failure.IsSent || (<-unsent).failure.IsSent {
		t.Fatal("a call is wrong about having been sent")
	}
}

func TestAFullBufferTakesNoCallAndKeepsItsDeadline(t *testing.T) {
	p := newPeer(t)
	p.fill()
	got := <-get(background, p.conn, "waiting", 10*time.Millisecond)
	if got.failure.Cause != context.DeadlineExceeded || got.failure.IsSent {
		t.Fatalf("got %+v", *got.failure)
	}
	p.conn.mu.Lock()
	defer p.conn.mu.Unlock()
	if len(p.conn.outbox.withdrawn) > 0 {
		t.Fatal("the call was encoded")
	}
}

func TestACanceledCallKeepsItsIDUntilItsReturn(t *testing.T) {
	p := newPeer(t)
	ctx, cancel := context.WithCancel(background)
	canceled := get(ctx, p.conn, "first", time.Minute)
	firstID := p.expectGet("first")
	cancel()
	if failure := (<-canceled).failure; failure.Cause != context.Canceled || !failure.IsSent {
		t.Fatalf("got %+v", *failure)
	}
	second := get(background, p.conn, "second", time.Minute)
	secondID := p.expectGet("second")
	p.answer(firstID, "for the first", true)
	p.answer(secondID, "for the second", true)
	if got := <-second; got != (outcome{value: "for the second"}) {
		t.Fatalf("got %+v", got)
	}
}

func TestAnAnswerGetsAFinishUnlessItNeedsNone(t *testing.T) {
	p := newPeer(t)
	get(background, p.conn, "old", time.Minute)
	id := p.expectGet("old")
	p.answer(id, "", false)
	if finished := p.expect(finishMessage).Uint32(0); finished != id {
		t.Fatalf("question %d is finished, not %d", finished, id)
	}
	answered := get(background, p.conn, "new", time.Minute)
	p.answer(p.expectGet("new"), "", true)
	<-answered
	get(background, p.conn, "next", time.Minute)
	p.expectGet("next")
}

func TestAnAnswerToNoCallEndsTheConnection(t *testing.T) {
	p := newPeer(t)
	waiting := get(background, p.conn, "key", time.Minute)
	p.answer(p.expectGet("key")+1, "", true)
	if failure := (<-waiting).failure; !errors.As(failure, new(wire.Error)) {
		t.Fatalf("got %v", failure)
	}
}

// A slowReader is a socket whose reader has not run since the peer has closed it.
type slowReader struct {
	*net.TCPConn
	resume chan struct{}
}

func (s slowReader) Read(bytes []byte) (int, error) {
	<-s.resume
	return s.TCPConn.Read(bytes)
}

func TestAnEndThatHasArrivedUnseenLeavesTheNextCallUnsent(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("this needs MSG_PEEK")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	ours, _ := net.Dial("tcp", listener.Addr().String())
	theirs, _ := listener.Accept()
	socket := slowReader{ours.(*net.TCPConn), make(chan struct{})}
	conn, _ := NewConn(socket)
	p := &peer{t, theirs, conn}
	conn.flush()
	p.answer(p.expect(bootstrapMessage).Uint32(0), "", true)
	socket.resume <- struct{}{}
	p.awaitOutbox(func(*outbox) bool { return conn.questions.unanswered == 0 })
	theirs.Close()
	time.Sleep(2 * idleTimeMin)

	called := get(background, conn, "key", time.Minute)
	p.awaitOutbox(func(*outbox) bool { return conn.questions.unanswered == 1 })
	time.Sleep(idleTimeMin)
	close(socket.resume)
	if failure := (<-called).failure; failure.IsSent {
		t.Fatalf("the call was sent, and has failed with %v", failure)
	}
}

// fill makes the writer wait, and fills the buffer with a call for the key that it returns.
func (p *peer) fill() string {
	p.block()
	p.conn.SetMessageBytesMax(2 * unsentBytesMax)
	key := string(make([]byte, unsentBytesMax))
	get(background, p.conn, key, time.Minute)
	p.awaitOutbox(func(o *outbox) bool { return len(o.Bytes) > 0 })
	return key
}

func TestCallsAreSentInTheirOrderAndUrgentOnesAtOnce(t *testing.T) {
	p := newPeer(t)
	large := p.fill()
	const waiters = 8
	for i := 0; i < waiters; i++ {
		get(background, p.conn, large+strconv.Itoa(i), time.Minute)
		p.awaitOutbox(func(*outbox) bool { return p.conn.sendQueue.callers.Len() > i })
	}
	urgent := &Call{Params: &generated.RawGetRequest{Key: "urgent"}, IsUrgent: true}
	if failure := p.conn.Send(background, urgent, nil); failure != nil {
		t.Fatal(failure)
	}
	for _, key := range []string{"blocker", large, "urgent"} {
		p.expectGet(key)
	}
	for i := 0; i < waiters; i++ {
		if got := p.expect(callMessage).Struct(1).Struct(0).Key(0); got != large+strconv.Itoa(i) {
			t.Fatalf("call %s has the place %d", got[len(large):], i)
		}
	}
}

func TestOnlyTrafficAheadOfAProbeIsProgress(t *testing.T) {
	p := newPeer(t)
	earlier := get(background, p.conn, "earlier", time.Minute)
	earlierID := p.expectGet("earlier")
	p.conn.Ping(Target{}, generated.MethodPinionLimits)
	pingID := p.expect(callMessage).Uint32(0)
	go p.conn.Do(background, &Call{IsProbe: true, Deadline: Now() + time.Minute})
	p.expect(callMessage)
	p.answer(pingID, "", true)
	p.answer(earlierID, "", true)
	<-earlier
	large := string(make([]byte, 2*readBufferBytes))
	for _, value := range []string{"", "", large, large} {
		later := get(background, p.conn, "later", time.Minute)
		p.answer(p.expectGet("later"), value, true)
		<-later
		if got := p.conn.Activity().Progress; got != 1 {
			t.Fatalf("the progress is %d", got)
		}
	}
}

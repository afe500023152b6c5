package pinion

// These tests cover what the shared suite in tests/clients cannot ask of every language. They need
// the store's program, as PINION_SERVER or as `pinion` on the path.

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
)

const patience = time.Minute

var (
	background = context.Background()
	program    = os.Getenv("PINION_SERVER")
	address    string
)

func TestMain(m *testing.M) {
	if program == "" {
		program = "pinion"
	}
	var stop func()
	var err error
	if address, stop, err = startCluster("--memory", "512M"); err != nil {
		fmt.Println("the tests need the store's program as PINION_SERVER:", err)
		os.Exit(1)
	}
	code := m.Run()
	stop()
	os.Exit(code)
}

// startCluster returns the address of a new cluster's first store.
func startCluster(flags ...string) (address string, stop func(), err error) {
	usual := []string{"demo", "--cores", "1", "--port", "0"}
	store := exec.Command(program, append(usual, flags...)...)
	output := must(store.StdoutPipe())
	if err := store.Start(); err != nil {
		return "", nil, err
	}
	for lines := bufio.NewScanner(output); address == "" && lines.Scan(); {
		_, address, _ = strings.Cut(lines.Text(), "listen=")
	}
	go io.Copy(io.Discard, output)
	return address, func() {
		store.Process.Signal(os.Interrupt)
		store.Wait()
	}, nil
}

func newCluster(t *testing.T, stores string) string {
	address, stop, err := startCluster("--memory", "256M", "--stores", stores)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return address
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

// A fixture is a client, and a prefix of keys for one test.
type fixture struct {
	*Client
	t      *testing.T
	prefix string
}

func newFixture(t *testing.T, opts ...ClientOption) fixture {
	t.Parallel()
	return alone(t, opts...)
}

// alone is for a test that must not run beside others, such as one that keeps the store busy.
func alone(t *testing.T, opts ...ClientOption) fixture {
	return fixture{connect(t, opts...), t, fmt.Sprintf("%s/%d/", t.Name(), time.Now().UnixNano())}
}

func connect(t *testing.T, opts ...ClientOption) *Client { return connectTo(t, address, opts...) }

func connectTo(t *testing.T, address string, opts ...ClientOption) *Client {
	usual := []ClientOption{
		WithTimeout(patience), WithFailoverAfter(patience), WithCerts(""), WithToken(""),
	}
	client := must(New([]string{address}, append(usual, opts...)...))
	t.Cleanup(func() { client.Close() })
	return client
}

func (f fixture) key(name any) string { return fmt.Sprint(f.prefix, name) }

func (f fixture) equal(got, wanted any) {
	f.t.Helper()
	if !reflect.DeepEqual(got, wanted) {
		f.t.Fatalf("got %#v, not %#v", got, wanted)
	}
}

func (f fixture) ok(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// fails demands an error of all the classes.
func (f fixture) fails(err error, classes ...error) (typed *Error) {
	f.t.Helper()
	for _, class := range classes {
		if !errors.Is(err, class) || !errors.As(err, &typed) {
			f.t.Fatalf("got %v, not %v", err, class)
		}
	}
	return typed
}

// pairs returns what a scan gives, without the prefix.
func (f fixture) pairs(it *Iterator) string {
	f.t.Helper()
	var all []string
	for it.Next() {
		all = append(all, strings.TrimPrefix(it.Key(), f.prefix)+"="+string(it.Value()))
	}
	f.ok(it.Err())
	return strings.Join(all, " ")
}

func (f fixture) committed(name string) []byte {
	return must(f.Snapshot().Get(background, f.key(name)))
}

func (f fixture) split(flags ...string) {
	f.t.Helper()
	arguments := append([]string{"cluster", "--connect", address, "split"}, flags...)
	if output, err := exec.Command(program, arguments...).CombinedOutput(); err != nil {
		f.t.Fatalf("%v: %s", err, output)
	}
}

func (f fixture) eventually(holds func() bool) {
	f.t.Helper()
	for end := time.Now().Add(patience); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			f.t.Fatal("the condition has never held")
		}
	}
}

// crowd runs a function in many goroutines at once, and demands that none fails.
func (f fixture) crowd(count int, function func(i int) error) {
	f.t.Helper()
	errs := make([]error, count)
	var all sync.WaitGroup
	all.Add(count)
	for i := range errs {
		go func(i int) {
			defer all.Done()
			errs[i] = function(i)
		}(i)
	}
	all.Wait()
	for _, err := range errs {
		f.ok(err)
	}
}

func within(t *testing.T, timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(background, timeout)
	t.Cleanup(cancel)
	return ctx
}

package pinion

import (
	"os/exec"
	"testing"
	"time"
)

func TestAnExceededQuotaIsNamed(t *testing.T) {
	f := newFixture(t)
	f.ok(f.Put(background, f.key("a"), []byte("value")))
	words := []string{"quota", "set", "go", "--prefix", f.prefix, "--size", "1"}
	f.ok(exec.Command(program, append(words, "--connect", address)...).Run())
	var err error
	for end := time.Now().Add(patience); err == nil && time.Now().Before(end); {
		err = f.Put(background, f.key("a"), []byte("value"))
	}
	typed := f.fails(err, ErrStore)
	f.equal([]string{typed.Kind, typed.Quota}, []string{"diskFull", "go"})
	f.equal(typed.Retryable, false)
}

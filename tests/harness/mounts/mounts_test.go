package mounts

import (
	"errors"
	"flag"
	"runtime"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/cgrouptest"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
)

// skipRecorder keeps a skip out of the results, where it would fail CI.
type skipRecorder struct {
	testing.TB
	reason error
}

func (r *skipRecorder) Attr(string, string) {}

func (r *skipRecorder) Skip(args ...any) {
	r.reason, _ = args[0].(error)
	runtime.Goexit()
}

func TestFixtures_ChangeNothingUnderShort(t *testing.T) {
	short := flag.Lookup("test.short").Value
	defer short.Set(short.String())
	harness.Check(t, short.Set("true"))
	for name, fixture := range map[string]func(testing.TB){
		"tmpfs":          func(t testing.TB) { Tmpfs(t, t.TempDir(), 1) },
		"overlay":        func(t testing.TB) { Overlay(t, t.TempDir()) },
		"cgroup":         func(t testing.TB) { cgrouptest.New(t, "memory") },
		"sick disk":      func(t testing.TB) { sickdisk.Mount(t, 1<<30) },
		"throttled disk": func(t testing.TB) { sickdisk.NewThrottled(t, "ext4") },
	} {
		r := &skipRecorder{TB: t}
		var call sync.WaitGroup
		call.Go(func() { fixture(r) })
		call.Wait()
		if !errors.Is(r.reason, testsize.ErrInvasive) {
			t.Errorf("the %s did not skip the test for -short: %v", name, r.reason)
		}
	}
	if err := sickdisk.Supported(); !errors.Is(err, testsize.ErrInvasive) {
		t.Errorf("Supported returned %v", err)
	}
}

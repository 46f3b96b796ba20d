package await

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

type failure struct{ message string }

func (*failure) Helper()             {}
func (f *failure) Fatal(args ...any) { f.message = fmt.Sprint(args...) }

func TestEqual_ReportsTheLastStateAtTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f failure
		start, lag := time.Now(), 9
		Equal(&f, "the lag is gone", 0, func() int { lag = max(lag-1, 2); return lag })
		const want = "waiting until the lag is gone: timed out after 3m0s; last state: got 2, want 0"
		if f.message != want || time.Since(start) != Limit {
			t.Fatalf("after %v: %q", time.Since(start), f.message)
		}
	})
}

func TestTrue_StopsAtTheFirstSuccess(t *testing.T) {
	calls := 0
	True(t, "the third call", func() bool { calls++; return calls >= 3 })
	if calls != 3 {
		t.Fatalf("%d calls", calls)
	}
}

func TestPoll_EndsWithItsContextOrAPermanentError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := Poll(ctx, "it works", func() error { return fmt.Errorf("node 1: %w", Permanent(io.EOF)) })
		if !errors.Is(err, io.EOF) || time.Since(start) != 0 {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
		err = Poll(ctx, "it works", func() error { return io.EOF })
		if !errors.Is(err, io.EOF) || !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Second {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
	})
}

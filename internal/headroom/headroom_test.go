package headroom

import (
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func withFree(bytes int64) Measurement { return Measurement{LimitBytes: 320 * mib, FreeBytes: bytes} }

func newQuietGate(freeBytes int64) *Gate {
	return NewGate(withFree(freeBytes), func() {}, slog.New(slog.DiscardHandler))
}

// fill returns how many MiB the account admits.
func fill(a *Account) (admitted int) {
	for admitted < 1000 && a.Admit("a group", mib) == nil {
		admitted++
	}
	return admitted
}

func TestGate_ConcurrentCreationsShareTheFreeMemory(t *testing.T) {
	g := newQuietGate(100 * mib)
	a := g.Open("delete groups")
	var creators sync.WaitGroup
	for range 150 {
		creators.Go(func() { _ = a.Admit("a group", mib) })
	}
	creators.Wait()
	if free, refusals := g.Stats(); free != 0 || refusals != 50 {
		t.Fatalf("%d bytes are free after %d refusals, want 0 after 50", free, refusals)
	}
	a.Add(-3 * mib)
	if n := fill(a); n != 3 {
		t.Fatalf("a deletion of 3 MiB made space for %d", n)
	}
}

func TestGate_MeasurementReplacesEstimatesButNotReserves(t *testing.T) {
	g := newQuietGate(100 * mib)
	a := g.Open("delete groups")
	a.Set(80*mib, 20*mib)
	if n := fill(a); n != 0 {
		t.Fatalf("admitted %d MiB before the measurement, want 0", n)
	}
	g.Update(withFree(50 * mib))
	if n := fill(a); n != 30 {
		t.Fatalf("admitted %d MiB after the measurement, want 30", n)
	}
}

func TestGate_CrowdDoesNotPreventOrdinaryCreations(t *testing.T) {
	if n := fill(newQuietGate(-100 * mib).Open("delete groups")); n != 10 {
		t.Fatalf("admitted %d MiB, want 10", n)
	}
}

func TestGate_RefusalNamesTheRemedyAndIsLoggedOnce(t *testing.T) {
	var log strings.Builder
	requests := 0
	a := NewGate(withFree(0), func() { requests++ }, slog.New(slog.NewTextHandler(&log, nil))).Open("delete groups")
	for range 2 {
		const want = "not enough memory for a group: delete groups, or raise the broker's memory limit of 320MiB"
		err := a.Check("a group", 11*mib)
		if !errors.Is(err, protocol.CodeQuotaExceeded) || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	if strings.Count(log.String(), "memory.creation_refused") != 1 || requests != 2 {
		t.Fatalf("%d measurements were requested, and the log is:\n%s", requests, &log)
	}
}

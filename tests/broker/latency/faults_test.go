package latency

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestCounters_ShowAPauseOfTheProcess(t *testing.T) {
	t.Parallel()
	const length = time.Second
	broker := site.Start(t, site.Options{}).Broker()
	paused := func(query string) time.Duration {
		var text strings.Builder
		harness.Check(t, broker.Fetch("/api/v1/latency/counters"+query, &text))
		var counters struct {
			PausedUs int64 `json:"paused_us"`
		}
		harness.Check(t, json.Unmarshal([]byte(text.String()), &counters))
		return time.Duration(counters.PausedUs) * time.Microsecond
	}
	before := paused("?watch_ms=300000")
	harness.Check(t, broker.Signal(syscall.SIGSTOP))
	await.True(t, "the broker has stopped", func() bool {
		status, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(broker.PID()), "status"))
		return err == nil && strings.Contains(string(status), "(stopped)")
	})
	time.Sleep(length)
	harness.Check(t, broker.Signal(syscall.SIGCONT))
	if got := paused("") - before; got < length/2 {
		t.Errorf("a stop of %v counts as %v", length, got)
	}
}

func TestLatency_IsNeverRelayed(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Nodes: 3})
	f.AwaitFeatures()
	follower := f.Node((f.Leader() + 1) % 3)
	target := "http://" + follower.AdminAddr + "/api/v1/latency?node=leader"
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, target, nil)
	harness.Check(t, err)
	resp, err := http.DefaultClient.Do(req)
	harness.Check(t, err)
	defer resp.Body.Close()
	if via := resp.Header.Get("Mortarmq-Via"); resp.StatusCode != http.StatusOK || via != "" {
		t.Errorf("got %s, relayed by %q", resp.Status, via)
	}
}

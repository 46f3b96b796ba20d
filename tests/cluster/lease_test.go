package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// rollLease restarts the nodes one at a time with another lease_ms, the leader last.
func (r *rig) rollLease(l *Load, leaseMs int) {
	r.t.Helper()
	last := r.Leader()
	for _, i := range append(others(last), last) {
		harness.Check(r.t, l.AwaitMore(r.t.Context(), 50))
		r.Stop(i)
		r.Nodes[i].Config["lease_ms"] = leaseMs
		r.Launch(i)
		r.AwaitHealthy()
	}
}

// awaitRecordedLeases waits until every data directory records exactly the given leases.
func (r *rig) awaitRecordedLeases(want string) {
	r.t.Helper()
	for _, n := range r.Nodes {
		await.Equal(r.t, "the recorded leases", want, func() string {
			paths, err := filepath.Glob(filepath.Join(n.DataDir, "lease-*"))
			harness.Check(r.t, err)
			return strings.ReplaceAll(strings.Join(paths, " "), n.DataDir+"/", "")
		})
	}
}

// wantPauseNamed freezes the leader until another node leads, and checks that a measurement of the latency blames that.
func (r *rig) wantPauseNamed() {
	r.t.Helper()
	// On a busy machine, the pause may miss the measurement, or another node may pause too.
	await.Until(r.t, "the latency report names the pause", func() error {
		leader := r.Leader()
		var text strings.Builder
		measured := make(chan error, 1)
		go func() { measured <- r.Node(others(leader)[0]).Fetch("/api/v1/latency?duration_ms=2000", &text) }()
		time.Sleep(300 * time.Millisecond) // for the first reading
		harness.Check(r.t, r.Node(leader).Signal(syscall.SIGSTOP))
		r.Leader(others(leader)...)
		harness.Check(r.t, r.Node(leader).Signal(syscall.SIGCONT))
		if err := <-measured; err != nil {
			return err
		}
		var report struct{ Cause, Summary string }
		harness.Check(r.t, json.Unmarshal([]byte(text.String()), &report))
		if report.Cause != "cpu" || !strings.HasPrefix(report.Summary, fmt.Sprintf("Node %d did not run", leader)) ||
			!strings.Contains(report.Summary, "lease of 200 ms expired") {
			return fmt.Errorf("node %d was paused, and the report is %+v", leader, report)
		}
		return nil
	})
}

func TestLease_ChangesInARollingRestartUnderLoad(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	o := DefaultLoad
	o.Addrs, o.Topic = r.Addrs(), "load"
	l, err := StartLoad(t.Context(), o)
	harness.Check(t, err)
	r.awaitRecordedLeases("lease-5000ms")

	r.rollLease(l, 200)
	r.awaitRecordedLeases("")
	for i := range r.Nodes {
		if !logged(t, r, i, "event=broker.starting", "lease_ms=200") ||
			!logged(t, r, i, "event=cluster.lease_inherited", "previous=5s") {
			t.Errorf("node %d has not logged its new and its previous lease", i)
		}
	}
	r.wantPauseNamed()
	r.AwaitHealthy()

	r.rollLease(l, 3000)
	r.awaitRecordedLeases("lease-3000ms")
	harness.Check(t, l.AwaitMore(t.Context(), 50))
	harness.Check(t, l.Finish(t.Context(), NothingLeft(t.Context(), r.Nodes, o.Topic)))
	harness.Check(t, r.Crashed())
}

package sim

import (
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

func TestHangingJournal_ThePlotReachesItsChecks(t *testing.T) {
	for _, logs := range []int{1, 3} {
		sum := RunMany(ManyOptions{First: plotHangingJournal, Stride: plotRuns, Count: 2, Run: Options{Logs: logs}})
		for _, f := range sum.Failures {
			t.Errorf("seed %d with %d logs: %s\n%s", f.Seed, logs, f.Failure, f.Trace)
		}
		for _, what := range []string{servedDuringHang, snapshotCompared, removalCompared, readAfterOK} {
			if sum.In[what] == 0 {
				t.Errorf("no run with %d logs had the situation %q", logs, what)
			}
		}
	}
}

func TestHangingJournal_NothingIsVisibleUntilASecondNodeFlushes(t *testing.T) {
	for spared := range 3 {
		s := formedWithLogs(t, 3)
		w, ready := s.w, false
		s.created = map[uint16]string{}
		s.startCanary(func(*canary) { ready = true })
		w.run(w.now+time.Second, nil)
		if !ready {
			t.Fatalf("the canary has not started: %s", w.report())
		}
		second := w.hosts[(spared+1)%3]
		s.newHang(second).blockAllJournals()
		s.newHang(w.hosts[(spared+2)%3]).blockAllJournals()
		s.canary.auditVisibility(longestHang)
		w.run(w.now+shortestHang/2, nil)
		if n := w.seen[visibleCompared]; n > 0 {
			t.Errorf("clients saw %d messages that only node %d has flushed", n, spared+1)
		}
		second.unhang()
		second.wake()
		w.run(w.now+canaryDeadline, nil)
		if w.failed != "" || len(s.canary.received) != partitions || w.seen[visibleCompared] <= 2*partitions {
			t.Errorf("%d deliveries and %d checks: %s", len(s.canary.received), w.seen[visibleCompared], w.report())
		}
	}
}

func TestFileOrder_ARemovalMustWaitForItsRound(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		s := formedWithLogs(t, 2)
		w, leader := s.w, s.serving()
		if hangs {
			s.newHang(leader).blockJournal(0)
		}
		d := protocol.Declare{Topic: []byte(topicName), Flags: protocol.DeclareFlagDelete}
		w.dial(leader).ask(protocol.OpDeclare, d.AppendFrame(nil), func([]byte, error) {})
		w.run(w.now+50*time.Millisecond, nil)
		if w.failed != "" {
			t.Fatal(w.report())
		}
		topics := path.Join(shardDir(1), "topics")
		leader.fileOrder.before(&ring.Op{
			Kind: ring.Rename, Path: path.Join(topics, fmt.Sprint(s.topic)), Path2: path.Join(topics, ".deleted-1"),
		})
		if caught := strings.Contains(w.failed, "ahead of another shard's journal"); caught != hangs {
			t.Errorf("journal 0 hangs: %t, but the check reports %q", hangs, w.failed)
		}
	}
}

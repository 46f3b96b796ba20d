package latency

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	sickNode = 2

	flushCount   = "mortarmq_journal_flush_seconds_count"
	stallCount   = "mortarmq_journal_stalls_total"
	stalledTime  = "mortarmq_journal_stalled_seconds_total"
	currentStall = "mortarmq_journal_current_stall_seconds"
)

// leaderByRole has the node that must lead for sickNode to have each role.
var leaderByRole = map[string]int{"leader": sickNode, "follower": 0}

// startWithSickDisk starts three nodes with one shard, and returns the disk of sickNode. Each node has its own disk in
// memory, so that none stalls with the host's.
func startWithSickDisk(t *testing.T, leader int) (*site.Fixture, *sickdisk.Disk) {
	if err := sickdisk.Supported(); err != nil {
		t.Skip(err)
	}
	var disks [3]*sickdisk.Disk
	for id := range disks {
		disk, err := sickdisk.New(1 << 30)
		harness.Check(t, err)
		t.Cleanup(func() { harness.Check(t, disk.Close()) })
		disks[id] = disk
	}
	f := site.Prepare(t, site.Options{Nodes: len(disks), Config: site.Config{"shards": 1}})
	for id, disk := range disks {
		harness.Check(t, os.Symlink(disk.Dir(), f.Nodes[id].DataDir))
	}
	f.Start().AwaitFeatures()
	t.Cleanup(func() { harness.Check(t, disks[sickNode].Heal()) })
	if f.Leader() != leader {
		f.Transfer(leader)
	}
	f.AwaitHealthy()
	return f, disks[sickNode]
}

// warningOf returns the summary of the warning about a node's disk, or "".
func (r report) warningOf(node int) string {
	for _, w := range r.Warnings {
		if w.Kind == "disk_stalls" && w.NodeID == node {
			return w.Summary
		}
	}
	return ""
}

func TestDiskStalls_AreReportedWhileTheDeviceIsStopped(t *testing.T) {
	t.Parallel()
	for role, leader := range leaderByRole {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			testStoppedDevice(t, leader)
		})
	}
}

func testStoppedDevice(t *testing.T, leader int) {
	f, disk := startWithSickDisk(t, leader)
	sick := f.Node(sickNode)
	publish(t, site.Dial(t, f.Addrs()), "orders", 100, 50*time.Millisecond)
	// A former leader reopens its data, and writes no rounds meanwhile.
	flushed := f.Metrics(sickNode).Sum(flushCount)
	await.True(t, "the node writes rounds", func() bool { return f.Metrics(sickNode).Sum(flushCount) > flushed+5 })
	harness.Check(t, disk.Hang())

	await.True(t, "the metrics show the write in progress", func() bool {
		m := f.Metrics(sickNode)
		return m.Sum(currentStall, `shard="0"`) >= 2 && m.Sum(stalledTime) >= 2 && m.Sum(stallCount) > 0
	})
	r := measure(t, "--admin", sick.AdminAddr, "--duration", "1s")
	if !strings.Contains(r.warningOf(sickNode), "shard 0 has hung") {
		t.Errorf("the node does not report its own disk: %s", r.text)
	}
	await.Until(t, "another node names it", func() error {
		stdout, stderr, code := runLatency(t, "--admin", f.Node(0).AdminAddr, "--duration", "1s")
		if code != 0 || !strings.Contains(stdout, "Warning: Node 2 has a stopped disk") {
			return fmt.Errorf("exit code %d: %s%s", code, stdout, stderr)
		}
		return nil
	})
	await.True(t, "the log and the console's figures show it", func() bool {
		var text strings.Builder
		harness.Check(t, sick.Fetch("/api/v1/cluster?node=2", &text))
		var figures struct {
			StalledPercent float64 `json:"disk_stalled_percent"`
		}
		harness.Check(t, json.Unmarshal([]byte(text.String()), &figures))
		return figures.StalledPercent > 0 && strings.Contains(sick.Log(), "event=journal.stalling shard=0")
	})

	during := f.Metrics(sickNode).Sum(currentStall)
	harness.Check(t, disk.Heal())
	await.True(t, "the stall has ended, and stays counted", func() bool {
		m := f.Metrics(sickNode)
		return m.Sum(currentStall) == 0 && m.Sum(stalledTime) >= during
	})
}

// interruptEverySecond stops something for 150 ms in every second until the test ends.
func interruptEverySecond(t *testing.T, stop, resume func() error) {
	done := make(chan error, 1)
	t.Cleanup(func() { harness.Check(t, <-done) })
	go func() {
		var err error
		for err == nil && t.Context().Err() == nil {
			err = stop()
			time.Sleep(150 * time.Millisecond)
			err = errors.Join(err, resume())
			time.Sleep(850 * time.Millisecond)
		}
		done <- err
	}()
}

func TestSoakDiskStalls_NameOnlyTheSickNode(t *testing.T) {
	testsize.Soak(t)
	for role, leader := range leaderByRole {
		t.Run(role, func(t *testing.T) {
			f, disk := startWithSickDisk(t, leader)
			publishSteadily(t, f)
			interruptEverySecond(t, disk.Hang, disk.Heal)
			r := measure(t, "--admin", f.AdminAddrs())
			t.Log(r.text)
			if len(r.Warnings) != 1 || !strings.Contains(r.warningOf(sickNode), "stalling disk") {
				t.Errorf("the warnings are %+v", r.Warnings)
			}
			if r.Publish.Count == 0 || r.Publish.P99Ms > 75 {
				t.Errorf("the stalls are not hidden: %+v", r.Publish)
			}
		})
	}
}

func TestSoakDiskStalls_DoNotGetTheBlameForAPause(t *testing.T) {
	testsize.Soak(t)
	f, disk := startWithSickDisk(t, sickNode)
	publishSteadily(t, f)
	interruptEverySecond(t, disk.Hang, disk.Heal)
	paused := make(chan error, 1)
	time.AfterFunc(3500*time.Millisecond, func() {
		err := f.Node(sickNode).Signal(syscall.SIGSTOP)
		time.Sleep(400 * time.Millisecond)
		paused <- errors.Join(err, f.Node(sickNode).Signal(syscall.SIGCONT))
	})
	r := measure(t, "--admin", f.AdminAddrs())
	harness.Check(t, <-paused)
	t.Log(r.text)
	if r.Cause != "cpu" || r.warningOf(sickNode) == "" {
		t.Errorf("got %s: %s, with the warnings %+v", r.Cause, r.Summary, r.Warnings)
	}
}

func TestSoakDiskStalls_NoWarningOfAHealthyDisk(t *testing.T) {
	testsize.Soak(t)
	for name, start := range map[string]func(*testing.T) *site.Fixture{
		"a slow volume": func(t *testing.T) *site.Fixture {
			f, disk := startWithSickDisk(t, 0)
			harness.Check(t, disk.Slow(5*time.Millisecond))
			publishSteadily(t, f)
			return f
		},
		"bulk load": func(t *testing.T) *site.Fixture {
			f := site.Start(t, site.Options{Nodes: 3})
			f.AwaitFeatures()
			publish(t, site.Dial(t, f.Addrs()), "bulk", 16<<10, 0)
			return f
		},
		"a process that pauses": func(t *testing.T) *site.Fixture {
			f, disk := startWithSickDisk(t, 0)
			harness.Check(t, disk.Slow(2*time.Millisecond)) // so that every pause begins during a write
			publishSteadily(t, f)
			node := f.Node(sickNode)
			interruptEverySecond(t,
				func() error { return node.Signal(syscall.SIGSTOP) },
				func() error { return node.Signal(syscall.SIGCONT) })
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := measure(t, "--admin", start(t).AdminAddrs(), "--duration", "5s")
			t.Log(r.text)
			if len(r.Warnings) > 0 {
				t.Errorf("the warnings are %+v", r.Warnings)
			}
		})
	}
}

package latency

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/cluster"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/cgrouptest"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// These tests do not run in parallel, because each would be the others' cause.

// publishSteadily publishes about 500 messages a second to the topic orders.
func publishSteadily(t *testing.T, f *site.Fixture) {
	publish(t, site.Dial(t, f.Addrs()), "orders", 1000, 2*time.Millisecond)
}

// wantCause requires a cause whose summary contains says, in two of three measurements. Even an idle machine stalls now
// and then, and that stall is then the true cause.
func wantCause(t *testing.T, f *site.Fixture, cause, says string, args ...string) {
	t.Helper()
	for right, wrong := 0, 0; right < 2; {
		r := measure(t, append([]string{"--admin", f.AdminAddrs(), "--duration", "2s"}, args...)...)
		t.Log(r.text)
		if r.Cause == cause && strings.Contains(r.Summary, says) {
			right++
			continue
		}
		wrong++
		if wrong == 2 {
			t.Fatalf("got %s: %s\nwant %s: %s", r.Cause, r.Summary, cause, says)
		}
	}
}

func TestSoakCause_NoneOnAHealthyBroker(t *testing.T) {
	testsize.Soak(t)
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			f := site.Start(t, site.Options{Nodes: nodes})
			f.AwaitFeatures()
			wantCause(t, f, "none", "No publish")
			for i := range 2 {
				c, topic := site.Dial(t, f.Addrs()), fmt.Sprint("topic-", i)
				publish(t, c, topic, 1000, time.Millisecond)
				consume(t, c, topic)
			}
			wantCause(t, f, "none", "The p99 is within")
		})
	}
}

// startWithThrottledDisk starts a site whose last node has a disk that the test can throttle.
func startWithThrottledDisk(t *testing.T, nodes int) (f *site.Fixture, throttle func()) {
	disk := sickdisk.NewThrottled(t, "ext4")
	f = site.Prepare(t, site.Options{Nodes: nodes})
	f.Nodes[nodes-1].DataDir = filepath.Join(disk.Dir(), "data")
	f.Start().AwaitFeatures()
	t.Cleanup(disk.Lift)
	return f, func() {
		disk.Add(f.Node(nodes - 1).PID())
		disk.LimitWrites(20)
	}
}

func TestSoakCause_AThrottledDisk(t *testing.T) {
	testsize.Soak(t)
	f, throttle := startWithThrottledDisk(t, 1)
	publishSteadily(t, f)
	throttle()
	wantCause(t, f, "disk", "Node 0 has a slow disk")
}

// The journal alone stays below the limit, but each piece of writeback exceeds it for a while.
func TestSoakCause_WritebackOnADiskWithLittleThroughput(t *testing.T) {
	testsize.Soak(t)
	disk := sickdisk.NewThrottled(t, "ext4")
	f := site.Prepare(t, site.Options{Nodes: 1, Config: site.Config{"slow_commit_ms": 20}})
	f.Nodes[0].DataDir = filepath.Join(disk.Dir(), "data")
	f.Start()
	t.Cleanup(disk.Lift)
	publish(t, site.Dial(t, f.Addrs()), "orders", 7000, 10*time.Millisecond)
	disk.Add(f.Node(0).PID())
	disk.LimitBytes(1800 << 10)
	await.Until(t, "a slow commit names the work", func() error {
		if !strings.Contains(f.Broker().Log(), " work=writeback") {
			return errors.New("the log has no such record")
		}
		return nil
	})
	wantCause(t, f, "disk", "met writeback to segments", "--duration", "4s")
}

// Each stall also holds up the writeback that begins during it, which must not get the blame.
func TestSoakCause_AStallingDiskAmidBackgroundWork(t *testing.T) {
	testsize.Soak(t)
	disk := sickdisk.Mount(t, 1<<30)
	f := site.Prepare(t, site.Options{Nodes: 1})
	harness.Check(t, os.Symlink(disk.Dir(), f.Nodes[0].DataDir))
	c := site.Dial(t, f.Start().Addrs())
	for i := range 4 {
		publish(t, c, fmt.Sprint("topic-", i), 4000, 4*time.Millisecond)
	}
	var stalling sync.WaitGroup
	t.Cleanup(stalling.Wait)
	stalling.Go(func() {
		for ctxtime.Sleep(t.Context(), 280*time.Millisecond) == nil {
			hangErr := disk.Hang()
			time.Sleep(150 * time.Millisecond)
			if err := errors.Join(hangErr, disk.Heal()); err != nil {
				t.Error(err)
				return
			}
		}
	})
	wantCause(t, f, "disk", "Node 0 has a slow disk")
}

func TestSoakCause_ASlowFollower(t *testing.T) {
	testsize.Soak(t)
	f, throttle := startWithThrottledDisk(t, 3)
	if f.Leader() != 0 {
		f.Transfer(0)
	}
	publishSteadily(t, f)
	throttle()
	wantCause(t, f, "follower", "Node 2 is a slow follower")
	f.Node(1).Kill() // commits now need the slow one
	wantCause(t, f, "follower", "Its flushes took")
}

func TestSoakCause_ASlowLink(t *testing.T) {
	testsize.Soak(t)
	network := cluster.NewNetwork()
	t.Cleanup(func() { harness.Check(t, network.Close()) })
	f := site.Start(t, site.Options{Nodes: 3, Via: network.Via})
	f.AwaitFeatures()
	publishSteadily(t, f)
	leader := f.Leader()
	for _, follower := range []int{(leader + 1) % 3, (leader + 2) % 3} { // first one link, then both
		network.Delay(leader, follower, 25*time.Millisecond)
		network.Delay(follower, leader, 25*time.Millisecond)
		wantCause(t, f, "network", "round trip")
	}
	for _, follower := range []int{(leader + 1) % 3, (leader + 2) % 3} {
		network.Delay(leader, follower, 6*time.Millisecond)
		network.Delay(follower, leader, 6*time.Millisecond)
	}
	wantCause(t, f, "network", "round trip", "--target", "5ms")
}

// newCPUQuota creates a cgroup that may run for 2 ms in every 100.
func newCPUQuota(t *testing.T) cgrouptest.Group {
	cgroup := cgrouptest.New(t, "cpu")
	if cgroup.V2 {
		cgroup.Set("cpu.max", "2000 100000")
	} else {
		cgroup.Set("cpu.cfs_quota_us", 2000)
	}
	return cgroup
}

func TestSoakCause_ACPUQuota(t *testing.T) {
	testsize.Soak(t)
	cgroup := newCPUQuota(t) // first, so that it is removed after the broker has ended
	f := site.Start(t, site.Options{})
	publishSteadily(t, f)
	cgroup.Add(f.Broker().PID())
	wantCause(t, f, "cpu", "CPU quota")
}

// pin confines the threads of a process to the first CPU that the test may use.
func pin(t *testing.T, pid int) {
	var allowed, one unix.CPUSet
	harness.Check(t, unix.SchedGetaffinity(0, &allowed))
	for cpu := 0; one.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	harness.Check(t, err)
	for _, thread := range threads {
		id, err := strconv.Atoi(thread.Name())
		harness.Check(t, err)
		_ = unix.SchedSetaffinity(id, &one) // the thread may have ended, and io_uring's workers refuse
	}
}

func TestSoakCause_CompetingPrograms(t *testing.T) {
	testsize.Soak(t)
	f := site.Start(t, site.Options{})
	publishSteadily(t, f)
	pin(t, f.Broker().PID())
	for range 8 {
		busy := exec.Command("sh", "-c", "while :; do :; done")
		loop, err := site.StartProcess(busy, filepath.Join(t.TempDir(), "log"))
		harness.Check(t, err)
		loop.EndWith(t)
		pin(t, loop.Cmd.Process.Pid)
	}
	wantCause(t, f, "cpu", "other programs")
}

func TestSoakCause_Overload(t *testing.T) {
	testsize.Soak(t)
	f := site.Start(t, site.Options{})
	for range 4 {
		publish(t, site.Dial(t, f.Addrs()), "bulk", 16<<10, 0)
	}
	wantCause(t, f, "overload", "backlog")
}

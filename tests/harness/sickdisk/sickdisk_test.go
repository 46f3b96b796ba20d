package sickdisk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// victim is the environment variable that makes a test process kill itself.
const victim = "SICKDISK_TEST_VICTIM"

var block = bytes.Repeat([]byte("data"), 1024)

var must = harness.Check

func needSupport(t *testing.T) {
	t.Helper()
	if err := Supported(); err != nil {
		t.Skip(err)
	}
}

func newDisk(t *testing.T) *Disk {
	t.Helper()
	needSupport(t)
	d, err := New(1 << 30)
	must(t, err)
	t.Cleanup(func() {
		must(t, d.Close())
		must(t, removed(d.root))
	})
	return d
}

// removed returns an error while r exists. A directory that contains mount points cannot have been deleted.
func removed(r root) error {
	if _, err := os.Stat(string(r)); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(fmt.Errorf("%s still exists", r), err)
	}
	return nil
}

func stats(t *testing.T, d *Disk) Stats {
	t.Helper()
	s, err := d.Stats()
	must(t, err)
	return s
}

// write writes the first block of a file synchronously.
func write(d *Disk, name string) error {
	f, err := os.OpenFile(filepath.Join(d.Dir(), name), os.O_CREATE|os.O_WRONLY|unix.O_DSYNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(block)
	return errors.Join(err, f.Close())
}

// blocked injects a fault and starts op. Once the device has stopped a request, it returns a channel for op's result.
func blocked(t *testing.T, d *Disk, fault, op func() error) <-chan error {
	t.Helper()
	must(t, unix.Syncfs(int(d.ballast.Fd()))) // so that the next request is op's
	before, result := stats(t, d), make(chan error, 1)
	must(t, fault())
	go func() { result <- op() }()
	await.True(t, "the device stops a request", func() bool {
		s := stats(t, d)
		return s.Held+s.Delayed > before.Held+before.Delayed
	})
	select {
	case err := <-result:
		t.Fatalf("the operation ended during the fault: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	return result
}

func hungWrite(t *testing.T, d *Disk) <-chan error {
	t.Helper()
	return blocked(t, d, d.Hang, func() error { return write(d, "a") })
}

func TestSlow_DelaysEveryFlushUntilHealed(t *testing.T) {
	t.Parallel()
	const delay, writes = 30 * time.Millisecond, 4
	d := newDisk(t)
	must(t, d.Slow(delay))
	start := time.Now()
	for range writes {
		must(t, write(d, "a"))
	}
	if took, s := time.Since(start), stats(t, d); took < writes*delay || s.Delayed < writes {
		t.Errorf("%d writes took %v, with %+v", writes, took, s)
	}
	result := blocked(t, d, func() error { return d.Slow(time.Hour) }, func() error { return write(d, "a") })
	must(t, d.Heal())
	must(t, <-result)
	before := stats(t, d)
	must(t, write(d, "a"))
	if s := stats(t, d); s.Delayed != before.Delayed || s.Flushes == before.Flushes {
		t.Errorf("a write to the healed disk changed %+v to %+v", before, s)
	}
}

func TestHang_HoldsOneDiskAndLosesNothing(t *testing.T) {
	t.Parallel()
	d, other := newDisk(t), newDisk(t)
	result := hungWrite(t, d)
	must(t, write(other, "a"))
	if d.Fill(0) == nil {
		t.Error("Fill succeeded on a hung disk")
	}
	must(t, d.Heal())
	must(t, <-result)

	f, err := os.Open(filepath.Join(d.Dir(), "a"))
	must(t, err)
	defer f.Close()
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	if got, err := os.ReadFile(f.Name()); !bytes.Equal(got, block) {
		t.Errorf("read %.20q, %v", got, err)
	}
}

func TestFill_RefusesOnlyNewBlocks(t *testing.T) {
	t.Parallel()
	d := newDisk(t)
	must(t, write(d, "old"))
	for _, name := range []string{"first", "second"} {
		for _, leave := range []int64{32 << 20, 0} {
			must(t, d.Fill(leave))
			if free := stats(t, d).Free; free > leave || free < leave-1<<20 {
				t.Errorf("%d bytes are free, want %d", free, leave)
			}
		}
		if err := write(d, name); !errors.Is(err, unix.ENOSPC) {
			t.Errorf("writing a new file: got %v, want ENOSPC", err)
		}
		must(t, write(d, "old"))
		must(t, d.Heal())
		if free := stats(t, d).Free; free < 900<<20 {
			t.Errorf("%d bytes are free after Heal", free)
		}
		must(t, write(d, name))
	}
}

func TestClose_ReleasesAHungWriter(t *testing.T) {
	t.Parallel()
	d := newDisk(t)
	result := hungWrite(t, d)
	must(t, d.Close())
	<-result
	if d.Fill(0) == nil || d.Hang() == nil {
		t.Error("a closed disk accepted a fault")
	}
}

func TestKilledHelper_FailsIOAndCloseCleansUp(t *testing.T) {
	t.Parallel()
	d := newDisk(t)
	result := hungWrite(t, d)
	must(t, d.helper.process.Kill())
	if <-result == nil {
		t.Error("a write succeeded without the helper")
	}
	if d.Close() == nil {
		t.Error("Close did not report the helper's death")
	}
}

func TestKilledTest_LeavesNothingBehind(t *testing.T) {
	t.Parallel()
	needSupport(t)
	if os.Getenv(victim) != "" {
		d := newDisk(t)
		hungWrite(t, d)
		fmt.Print(d.root)
		must(t, unix.Kill(-os.Getpid(), unix.SIGKILL))
	}
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	cmd.Env, cmd.SysProcAttr = append(os.Environ(), victim+"=1"), &unix.SysProcAttr{Setpgid: true}
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != -1 || !filepath.IsAbs(string(out)) {
		t.Fatalf("the victim ended with %v: %s", err, out)
	}
	await.Until(t, "the helper has cleaned up", func() error { return removed(root(out)) })
}

func TestSupported_NamesWhatIsMissing(t *testing.T) {
	needSupport(t)
	t.Setenv("PATH", t.TempDir())
	if err := probeHost(); !errors.As(err, new(*exec.Error)) {
		t.Errorf("got %v, want an error about a missing program", err)
	}
}

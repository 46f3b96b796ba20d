package cli

import (
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// lossy returns an address that leads to target. The first connections are each cut off when so many bytes have come from there.
func lossy(t *testing.T, target string, connections, bytes int64) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var left atomic.Int64
	left.Store(connections)
	var flows sync.WaitGroup
	flows.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", target)
			if err != nil {
				_ = near.Close()
				continue
			}
			flows.Go(func() {
				_, _ = io.Copy(far, near)
				_ = far.Close()
			})
			flows.Go(func() {
				defer near.Close()
				if _, err := io.CopyN(near, far, bytes); err == nil && left.Add(-1) < 0 {
					_, _ = io.Copy(near, far)
				}
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		flows.Wait()
	})
	return l.Addr().String()
}

// deadLetters has the group billing reject so many messages of the topic orders.
func deadLetters(t *testing.T, d *harness.Daemon, n int) {
	t.Helper()
	run(t, d, 0, "", "topics", "create", "orders", "--partitions", "2")
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "bad %d\n", i)
	}
	run(t, d, 0, text.String(), "pub", "orders", "--file", "-")
	reject(t, d, "orders", "billing", n)
	waitDLQ(t, d, "orders", "billing", uint64(n))
}

// stopRedrive redrives the given number of dead letters. With stop, the command gets sig after a tenth of them, unless
// it has already exited. The exit code is 0 if all were redriven.
func stopRedrive(t *testing.T, d *harness.Daemon, server string, letters uint64, sig syscall.Signal, stop bool) int {
	t.Helper()
	enough := published(t, d, "orders") + letters/10
	cmd := exec.Command(site.Program(t, "mortarmq"), noDeadline,
		"dlq", "redrive", "billing", "--server", server, "--admin", d.AdminAddr)
	var said strings.Builder
	cmd.Stderr = &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for stop && len(ended) == 0 && published(t, d, "orders") < enough {
		time.Sleep(time.Millisecond)
	}
	if stop {
		_ = cmd.Process.Signal(sig)
	}
	err := <-ended
	code := cmd.ProcessState.ExitCode()
	if err != nil && !(stop && (code < 0 || strings.Contains(said.String(), "interrupted"))) {
		t.Fatalf("a redrive ends with %v: %s", err, said.String())
	}
	return code
}

// What was on its way when a connection was lost comes again, behind other letters.
func TestDLQ_ListIsWholeAlthoughConnectionsAreLost(t *testing.T) {
	t.Parallel()
	const letters = 3000
	d := start(t)
	deadLetters(t, d, letters)
	cut := &harness.Daemon{ClientAddr: lossy(t, d.ClientAddr, 4, 80<<10), AdminAddr: d.AdminAddr}
	out := run(t, cut, 0, "", "dlq", "list", "billing")
	rows := strings.Split(strings.TrimSpace(out), "\n")
	slices.Sort(rows)
	if len(rows) != letters || len(slices.Compact(rows)) != letters {
		t.Errorf("%d lines for %d dead letters", len(rows), letters)
	}
	wantSums(t, d)
}

// Only a run that is killed has no time to commit what it has done.
func TestDLQ_RedriveDoublesNothingUnlessItIsKilled(t *testing.T) {
	t.Parallel()
	const letters = 3000
	d := start(t)
	deadLetters(t, d, letters)
	server := lossy(t, d.ClientAddr, 6, 40<<10)
	for interrupts := 0; stopRedrive(t, d, server, letters, syscall.SIGINT, interrupts < 4) != 0; {
		interrupts++
	}
	if n := published(t, d, "orders"); n != 2*letters {
		t.Errorf("%d messages were put back for %d dead letters", n-letters, letters)
	}
	if out := run(t, d, 0, "", "dlq", "redrive", "billing"); out != "0\t0\t0\n" {
		t.Errorf("a last redrive: %q", out)
	}
	wantSums(t, d)
}

//go:build interop

package alerts

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// clockStep is too large for a broker to follow by itself.
const clockStep = 2 * wallclock.MaxCorrection

// setClockBack makes a broker start with a time that is clockStep behind the host's. 'broker accept-clock' then makes
// all its messages that much older. Some causes appear only after stat.LateAfter, which is longer than the test.
func setClockBack(t *testing.T, n *site.Node) {
	source, bootID := wallclock.System()
	now, wall := source()
	record, err := (&wallclock.Record{Time: wall - clockStep, Monotonic: now, BootID: bootID}).Encode()
	check(t, err)
	check(t, os.MkdirAll(n.DataDir, 0o700))
	check(t, os.WriteFile(filepath.Join(n.DataDir, "clock.json"), record, 0o600))
}

// cli runs mortarmq. Any goroutine may call it.
type cli func(result any, args ...string) error

func newCLI(t *testing.T, f *site.Fixture) cli {
	program := site.Program(t, "mortarmq")
	return func(result any, args ...string) error {
		cmd := exec.CommandContext(t.Context(), program,
			slices.Concat(args, []string{"--json", "--admin", f.AdminAddrs(), "--server", f.Addrs()})...)
		cmd.Env = site.Environ()
		out, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("%v: %w", args, err)
		}
		return json.Unmarshal(out, result)
	}
}

// awaitSameCauses waits until the console's API, 'groups list' and 'latency' have named the same cause for each group.
// They do not look at the same moment, so they can differ while a cause changes.
func awaitSameCauses(t *testing.T, f *site.Fixture, mortarmq cli, cells []*cell) {
	cells = slices.Clone(cells)
	await.Until(t, "all tools name the same cause", func() error {
		inLatency := reportedWaits(mortarmq, cells)
		inConsole, inList := consoleStalls(t, f), map[string]stat.StallReason{}
		var listed []struct {
			Group string
			Stall stat.StallReason
		}
		if err := mortarmq(&listed, "groups", "list"); err != nil {
			return err
		}
		for _, g := range listed {
			inList[g.Group] = g.Stall
		}
		var wrong []string
		cells = slices.DeleteFunc(cells, func(c *cell) bool {
			stall := inConsole[c.name]
			want := waits.Subject{Kind: stall.Wait, Reason: string(stall.Reason), Topic: c.name, Group: c.name}
			if stall.Reason != "" && inList[c.name] == stall.Reason && slices.Equal(inLatency[c.name], []waits.Subject{want}) {
				t.Logf("%s: %s", c.name, stall.Reason)
				return true
			}
			wrong = append(wrong, fmt.Sprintf("%s has %q (%q) in the console, %q in the list, and %v in the latency report",
				c.name, stall.Reason, stall.Wait, inList[c.name], inLatency[c.name]))
			return false
		})
		return errorOf(wrong)
	})
}

func consoleStalls(t *testing.T, f *site.Fixture) map[string]stat.Stall {
	stalls := map[string]stat.Stall{}
	for _, route := range []string{"groups", "kafka-groups"} {
		var list struct {
			Groups []struct {
				Group string
				Stall stat.Stall
			}
		}
		check(t, f.Broker().FetchJSON("/api/v1/"+route+"?limit=200", &list))
		for _, g := range list.Groups {
			stalls[g.Group] = g.Stall
		}
	}
	return stalls
}

// reportedWaits returns the waits of each cell's group, or none if the command fails. A report lists only 20, so each
// topic gets its own.
func reportedWaits(mortarmq cli, cells []*cell) map[string][]waits.Subject {
	reports := make([]struct{ Waits []waits.Subject }, len(cells))
	var running sync.WaitGroup
	for i, c := range cells {
		running.Go(func() { _ = mortarmq(&reports[i], "latency", c.name, "--duration", (2 * time.Second).String()) })
	}
	running.Wait()
	found := map[string][]waits.Subject{}
	for i, c := range cells {
		found[c.name] = slices.DeleteFunc(reports[i].Waits, func(s waits.Subject) bool { return s.Group != c.name })
	}
	return found
}

package memory

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/await"
	"github.com/mortarmq/mortarmq/internal/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

const mib = 1 << 20

func TestCgroup_CrowdsKillNoStandaloneBroker(t *testing.T) { crowdInCgroups(t, 1, 8, 40) }
func TestCgroup_CrowdsKillNoNodeOfACluster(t *testing.T)   { crowdInCgroups(t, 3, 6, 24) }

func crowdInCgroups(t *testing.T, nodes, consumers, producers int) {
	s := newScene(t, startInCgroups(t, everyListener(nodes, site.Config{}), 512*mib))
	s.runCrowds(consumers, producers)
	if s.expectWithinLimit(480*mib) == 0 {
		t.Error("the crowds have filled no budget")
	}
}

func TestSoakLimit_HoldsWithLargeCrowds(t *testing.T) {
	testsize.Soak(t)
	for _, limit := range []int64{512 * mib, 1024 * mib, 4096 * mib} {
		t.Run(fmt.Sprint(limit/mib, "MiB"), func(t *testing.T) {
			s := newScene(t, site.Start(t, everyListener(1, site.Config{"memory_limit_bytes": limit})))
			s.runCrowds(20, 120)
			s.expectWithinLimit(limit)
		})
	}
}

func TestCgroup_ALightLoadRunsIn256MiBWithAWarning(t *testing.T) {
	t.Parallel()
	s := newScene(t, startInCgroups(t, everyListener(1, site.Config{}), 256*mib))
	for _, l := range listeners {
		s.passMessage(l, "small-"+l.name, 1000)
		s.passMessage(l, "large-"+l.name, 1_000_000)
	}
	s.passMessage(listeners[0], "largest", listeners[0].maxValue)
	m := s.report(0)
	if !strings.Contains(m.Warning, "raise the container's memory limit to 488MiB") || m.Source != "cgroup" {
		t.Errorf("got %+v", m)
	}
	for _, b := range m.Budgets {
		if b.Waits > 0 {
			t.Errorf("a client had to wait: %+v", b)
		}
	}
}

func TestLimit_AKilledBrokerStartsAgainWithALowerOne(t *testing.T) {
	t.Parallel()
	s := newScene(t, site.Start(t, everyListener(1, site.Config{})))
	s.createTopic("t")
	// A busy partition keeps more rounds in the journal than the lower limit could hold.
	sizes := slices.Concat(slices.Repeat([]int{500_000}, 400), []int{listeners[0].maxValue}, slices.Repeat([]int{500_000}, 100))
	p, err := s.admin.NewProducer(s.ctx, "t", client.ProducerOptions{})
	check(t, err)
	for i, size := range sizes {
		p.SendAsync(s.ctx, client.Record{Value: numbered(i, size)})
	}
	check(t, p.Close(s.ctx))
	s.Kill()
	s.Nodes[0].Config["memory_limit_bytes"] = 200 * mib
	s.Start()
	usage, err := s.Broker().Usage()
	check(t, err)
	if m := s.report(0); m.ShardLimitBytes != 96*mib || usage.PeakRSS > 200*mib {
		t.Errorf("recovery took %d bytes: %+v", usage.PeakRSS, m)
	}
	s.readBacklog(listeners[0], s.user(listeners[0], 0, plainDial), "t", "g", sizes)
}

func TestLimit_IsRefusedOnlyBelowWhatTheBrokerNeeds(t *testing.T) {
	t.Parallel()
	_, err := harness.Start(site.Context(t), harness.Options{
		Binary: site.Mortard(), DataDir: t.TempDir(), Args: []string{"--memory-limit-bytes", "250MiB", "--shards", "2"},
	})
	var refusal *harness.StartError
	if !errors.As(err, &refusal) || refusal.ExitCode != 2 || !strings.Contains(refusal.Log, "2 shards needs at least 296MiB") {
		t.Errorf("got %v", err)
	}
	f := site.Start(t, site.Options{Config: site.Config{"memory_limit_bytes": "600MiB", "memory_bytes": "1GiB"}})
	await.True(t, "the warning says what to change", func() bool {
		return strings.Contains(f.Logs(), "raise memory_limit_bytes to 1384MiB, or remove the setting memory_bytes")
	})
}

func TestDoctor_NamesTheHolderOfAFullBudget(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Config: site.Config{"memory_limit_bytes": "200MiB"}})
	await.Until(t, "doctor shows the frozen uploads", func() error {
		ctx := site.Context(t)
		frozen, err := plainDial(ctx, "tcp", f.Addrs())
		check(t, err)
		t.Cleanup(func() { _ = frozen.Close() })
		_, err = frozen.Write(halfOfLargestPublish())
		check(t, err)
		stdout, _, _ := site.Run(t, "", site.Program(t, "mortarmq"), "doctor", "--json", "--duration", "1ms", "--admin", f.AdminAddrs(), t.TempDir())
		var findings []struct{ Check, Status, Detail string }
		check(t, json.Unmarshal([]byte(stdout), &findings))
		for _, f := range findings {
			if f.Check == "budget_client_uploads" && f.Status == "warning" && strings.Contains(f.Detail, "client at 127.") {
				return nil
			}
		}
		return fmt.Errorf("got %s", stdout)
	})
}

// halfOfLargestPublish returns a login, and the start of a publish.
func halfOfLargestPublish() []byte {
	frames := (&protocol.Connect{Version: protocol.WireVersion}).AppendFrame(nil)
	return (&protocol.Pub{Value: filler}).AppendFrame(frames)[:len(filler)/2]
}

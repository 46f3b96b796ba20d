package memory

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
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

// changeLimit changes the limit of a running broker's cgroup, and waits until the broker plans for wantPlanned.
func (s *scene) changeLimit(group cgroup, limit, wantPlanned int64) {
	group.setLimit(limit)
	await.Equal(s.t, "the broker's limit", wantPlanned, func() int64 { return s.report(0).LimitBytes })
}

func TestCgroup_TheBrokerFollowsAChangedLimit(t *testing.T) {
	t.Parallel()
	group := newCgroup(t, 2048*mib)
	s := newScene(t, startIn(t, everyListener(1, site.Config{}), group))
	s.changeLimit(group, 512*mib, 480*mib)
	if m := s.report(0); m.BudgetsLimitBytes > 133*mib || !strings.Contains(m.Warning, "restart the broker") {
		t.Errorf("in 512 MiB: %+v", m)
	}
	s.passMessage(listeners[0], "largest", listeners[0].maxValue)
	s.changeLimit(group, 4096*mib, 3840*mib)
	if m := s.report(0); m.BudgetsLimitBytes < 1024*mib || m.Warning != "" {
		t.Errorf("in 4 GiB: %+v", m)
	}
}

func TestSoakCgroup_CrowdsKillNoBrokerWhoseLimitWasLowered(t *testing.T) {
	testsize.Soak(t)
	group := newCgroup(t, 2048*mib)
	s := newScene(t, startIn(t, everyListener(1, site.Config{}), group))
	s.changeLimit(group, 512*mib, 480*mib)
	s.runCrowds(8, 40)
	check(t, s.Crashed())
	usage, err := s.Broker().Usage()
	check(t, err)
	t.Logf("the peak is %d MiB", usage.PeakRSS>>20)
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
	s.Nodes[0].Binary = measurableBroker(t)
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

// freezingConn stops reading within the first large frame, until the test ends.
type freezingConn struct {
	net.Conn
	ctx       context.Context
	bytesRead int
}

func (c *freezingConn) Read(p []byte) (int, error) {
	if c.bytesRead > 100_000 {
		<-c.ctx.Done()
	}
	n, err := c.Conn.Read(p[:min(len(p), 10_000)])
	c.bytesRead += n
	return n, err
}

// Each has a topic of its own, so together they could pin all of the shard's memory.
func TestLimit_FrozenConsumersOfLargeMessagesHoldLittle(t *testing.T) {
	t.Parallel()
	const consumers = 16
	s := newScene(t, site.Start(t, everyListener(1, site.Config{"memory_limit_bytes": 512 * mib})))
	var frozen sync.WaitGroup
	defer frozen.Wait()
	defer s.cancel()
	freeze := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := plainDial(ctx, network, addr)
		return &freezingConn{Conn: c, ctx: s.ctx}, err
	}
	native := listeners[0]
	for i := range consumers {
		topic := fmt.Sprint("t", i)
		s.createTopic(topic)
		frozen.Go(func() { _ = s.user(native, 0, freeze).consume(s.ctx, topic, topic, func([]byte) bool { return true }) })
		check(t, s.user(native, 0, plainDial).publish(s.ctx, topic, filler[:15_000_000]))
	}
	await.True(t, "frozen consumers wait for their turn", func() bool {
		return s.Metrics(0).Sum("mortarmq_budget_waiting_clients", `budget="client_output"`) > 0
	})
	// A batch of small messages passes in parts, while the frozen consumers keep their places.
	sizes := slices.Repeat([]int{10_000}, 100)
	values := make([][]byte, len(sizes))
	for i, size := range sizes {
		values[i] = numbered(i, size)
	}
	s.createTopic("quiet")
	check(t, s.user(native, 0, plainDial).publish(s.ctx, "quiet", values...))
	before := s.Metrics(0).Sum("mortarmq_network_slow_closed_total")
	s.readBacklog(native, s.user(native, 0, plainDial), "quiet", "quiet", sizes)
	if closed := s.Metrics(0).Sum("mortarmq_network_slow_closed_total") - before; closed > consumers/2 {
		t.Errorf("the quiet consumer was served after %v frozen ones were closed", closed)
	}
	if used := s.Metrics(0).Sum("mortarmq_budget_used_bytes", `budget="client_output"`); used > 8*15e6 {
		t.Errorf("the frozen consumers hold %v bytes", used)
	}
}

func TestDoctor_NamesTheHolderOfAFullBudget(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{Config: site.Config{"memory_limit_bytes": "200MiB"}})
	await.Until(t, "doctor shows the frozen uploads", func() error {
		ctx := site.Context(t)
		frozen, err := plainDial(ctx, "tcp", f.Addrs())
		check(t, err)
		t.Cleanup(func() { _ = frozen.Close() })
		go func() { _, _ = frozen.Write(halfOfLargestPublish()) }() // it blocks while the upload waits for memory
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

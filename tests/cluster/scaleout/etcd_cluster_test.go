//go:build interop

package scaleout

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// startEtcdCluster starts three members, and returns them with the value for --etcd.
func startEtcdCluster(t *testing.T) (members []*site.Etcd, endpoints string) {
	var addrs, peers []string
	for i := range 3 {
		m := site.NewEtcd(t.TempDir(), fmt.Sprint("m", i))
		members, addrs, peers = append(members, m), append(addrs, m.Addr()), append(peers, m.Name+"="+m.PeerURL)
	}
	for _, m := range members {
		m.Flags = []string{"--initial-cluster", strings.Join(peers, ",")}
		startEtcd(t, m)
	}
	return members, strings.Join(addrs, ",")
}

// awaitRole returns a member that is the leader, or one that follows a leader.
func awaitRole(t *testing.T, members []*site.Etcd, leader bool) *site.Etcd {
	t.Helper()
	c, found := etcdClient(t, members[0], nil), -1
	await.True(t, "etcd has a leader", func() bool {
		found = slices.IndexFunc(members, func(m *site.Etcd) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			s, err := c.Status(ctx, m.Addr())
			return err == nil && s.Leader != 0 && (s.Leader == s.Header.MemberId) == leader
		})
		return found >= 0
	})
	return members[found]
}

// etcd's client connects to every member and takes turns between them, so each member that dies here is one that mortarctl uses.
func TestInteropScaleOut_PlacementSurvivesTheLossOfEtcdMembers(t *testing.T) {
	t.Parallel()
	members, endpoints := startEtcdCluster(t)
	groups, metrics := site.Start(t, site.Options{Groups: 2}).Routes(), harness.LastingAddr()
	ctl := ctl{t, []string{"--etcd", endpoints}}
	ctl.controller("--listen", metrics)
	ctl.add(groups...)
	c0 := site.Dial(t, groups[0].Addr())

	const topics = 6
	// duringPlacement injects a fault while commands wait for placements that have reserved one of their two shares.
	duringPlacement := func(name string, fault func()) {
		t.Log(name)
		groups[1].Kill()
		var wg sync.WaitGroup
		var outputs [topics]string
		var codes [topics]int
		create := func(i int) string {
			return fmt.Sprintf("topics create %s-%d --groups g0,g1 --timeout %v", name, i, await.Limit)
		}
		for i := range topics {
			wg.Go(func() { outputs[i], codes[i] = ctl.try(create(i)) })
		}
		for i := range topics {
			await.True(t, "the first share is reserved", func() bool {
				r, err := c0.Route(t.Context(), fmt.Sprint(name, "-", i))
				return err == nil && r.State == protocol.RoutePlacing
			})
		}
		awaitMetrics(t, metrics, fmt.Sprint("mortarctl_placements_pending ", topics))
		fault()
		harness.Check(t, groups[1].Restart(t.Context()))
		wg.Wait()
		for i, out := range outputs {
			// A command may give up only after it has retried for its whole limit, as on a stalled machine.
			if codes[i] != 0 && !strings.Contains(out, "deadline exceeded") {
				t.Errorf("mortarctl %s: exit code %d:\n%s", create(i), codes[i], out)
			}
			ctl.want(create(i), 0, "\t8\t")
		}
		awaitMetrics(t, metrics, "mortarctl_elected 1", "mortarctl_placements_pending 0", `mortarctl_replica_group_up{replica_group="g1"} 1`)
	}
	// crash suspends a member first, so that it dies with requests in flight. Waiting commands send one every two seconds.
	crash := func(m *site.Etcd) {
		m.Signal(syscall.SIGSTOP)
		time.Sleep(2 * time.Second)
		m.Kill()
	}

	var lost *site.Etcd
	duringPlacement("leader", func() {
		lost = awaitRole(t, members, true)
		crash(lost)
	})
	duringPlacement("majority", func() {
		crash(awaitRole(t, members, false))
		startEtcd(t, lost)
	})
}

// awaitMetrics waits until a controller's metrics have all of these lines.
func awaitMetrics(t *testing.T, addr string, lines ...string) {
	t.Helper()
	web := http.Client{Timeout: await.Limit}
	await.True(t, fmt.Sprintf("the controller reports %q", lines), func() bool {
		resp, err := web.Get("http://" + addr + "/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return err == nil && !slices.ContainsFunc(lines, func(line string) bool { return !strings.Contains(string(text), "\n"+line+"\n") })
	})
}

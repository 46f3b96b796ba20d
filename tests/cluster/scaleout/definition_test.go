//go:build interop

package scaleout

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// mortarmqAt runs the command line against a standalone group. It returns both streams and the exit code.
func mortarmqAt(t *testing.T, g *harness.ReplicaGroup, line string) (output string, code int) {
	t.Helper()
	args := append([]string{"--server", g.Addr(), "--admin", g.Broker.AdminAddr, "--timeout", await.Limit.String()},
		strings.Fields(line)...)
	out, err := exec.CommandContext(t.Context(), site.Program(t, "mortarmq"), args...).CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return string(out), exit.ExitCode()
	}
	harness.Check(t, err)
	return string(out), 0
}

func TestInteropScaleOut_AShareThatMissedAChangeIsShownAndConvergesWithoutEtcd(t *testing.T) {
	t.Parallel()
	etcd, groups := startEtcd(t, newEtcd(t)), site.Start(t, site.Options{Groups: 2}).Routes()
	ctl := ctl{t, []string{"--etcd", etcd.Addr()}}
	controller := ctl.controller()
	ctl.add(groups...)
	ctl.do("topics create t --groups g0,g1 --partitions 2")
	// The controller can tell that a share lags only if it has seen it. It has once it copies a change there.
	share := func(g *harness.ReplicaGroup) *client.Client {
		c, err := client.Dial(t.Context(), g.Addr(), client.WithLocalShares(g.ClusterID))
		harness.Check(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	harness.Check(t, share(groups[0]).UpdateTopic(t.Context(), "t", []byte(`{"retention_ms":86400000}`)))
	follower := share(groups[1])
	await.True(t, "the controller has copied a change", func() bool {
		settings, _ := follower.TopicSettings(t.Context(), "t")
		return strings.Contains(string(settings), "86400000")
	})
	follower.Close()
	missChange := func(line string) {
		t.Helper()
		groups[1].Kill()
		await.True(t, "the change is recorded", func() bool {
			out, code := mortarmqAt(t, groups[0], line+" --timeout 1s")
			recorded := strings.Contains(out, "the change is recorded")
			if code != 3 || (recorded && (!strings.Contains(out, `group "g1"`) || strings.Contains(out, groups[0].Addr()))) {
				t.Fatalf("%s: exit code %d:\n%s", line, code, out)
			}
			return recorded
		})
	}
	lags := func(line string) bool {
		t.Helper()
		out, code := mortarmqAt(t, groups[0], line)
		if code != 0 {
			t.Fatalf("%s: exit code %d:\n%s", line, code, out)
		}
		return strings.Contains(out, `replica group "g1" lags`)
	}

	missChange("groups create g --topic t --ordered")
	ctl.want("status", 5, `replica group "g1" lags on topic "t"`)
	etcd.Kill()
	harness.Check(t, groups[1].Restart(t.Context()))
	await.True(t, "the share has converged", func() bool { return !lags("topics describe t") })

	controller.Kill()
	missChange("topics update t --retention 30d")
	harness.Check(t, groups[1].Restart(t.Context()))
	if !lags("topics describe t") || !lags("groups describe g --topic t") {
		t.Error("describe does not show the share that lags")
	}
	startEtcd(t, etcd)
	ctl.controller()
	await.True(t, "the share has converged", func() bool { return !lags("topics describe t") })
	ctl.do("status")
}

func TestInteropScaleOut_AnOlderSnapshotKeepsATopicThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	ctx, etcd, groups := t.Context(), startEtcd(t, newEtcd(t)), site.Start(t, site.Options{Groups: 2}).Routes()
	ctl := ctl{t, []string{"--etcd", etcd.Addr()}}
	controller := ctl.controller()
	ctl.add(groups...)
	ctl.do("topics create t --groups g0,g1 --partitions 2")
	kv := etcdClient(t, etcd, nil)
	snapshot, err := kv.Get(ctx, "/mortarmq/registry/", clientv3.WithPrefix())
	harness.Check(t, err)
	ctl.do("topics delete t")
	ctl.do("topics create t --groups g0,g1 --partitions 4")
	p, err := site.Dial(t, groups[0].Addr()).NewProducer(ctx, "t", client.ProducerOptions{})
	harness.Check(t, err)
	for i := range 100 {
		p.SendAsync(ctx, client.Record{Key: []byte{byte(i)}, Value: []byte("kept")})
	}
	harness.Check(t, p.Close(ctx))

	controller.Kill()
	_, err = kv.Delete(ctx, "/mortarmq/", clientv3.WithPrefix())
	harness.Check(t, err)
	for _, record := range snapshot.Kvs {
		_, err := kv.Put(ctx, string(record.Key), string(record.Value))
		harness.Check(t, err)
	}
	ctl.controller()
	ctl.want("topics list", 0, "t\tactive\t4\t")
	ctl.do("status")
	if out, code := mortarmqAt(t, groups[0], "sub t --group g --exit-empty"); strings.Count(out, "kept\n") != 100 {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}

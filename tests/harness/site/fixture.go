package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Fixture is a site that belongs to a test, which its methods fail on an error. When the test ends, the fixture checks
// the sums, reports crashes and races, kills all processes, and prints their logs if the test has failed.
//
// Node ids refer to Nodes. Methods that take several apply to all nodes if there are none.
type Fixture struct {
	Site *Site
	// Nodes are those of the first replica group, or of the one that Group selected.
	harness.Nodes
	// CleanStop ends the brokers with SIGTERM after the test, and requires exit status 0.
	CleanStop bool

	t testing.TB
}

// Start starts a site and waits until it serves.
func Start(t testing.TB, o Options) *Fixture {
	t.Helper()
	return Prepare(t, o).Start()
}

// Prepare lays out a site without starting it, so that the test can edit its nodes or fill their data directories.
func Prepare(t testing.TB, o Options) *Fixture {
	t.Helper()
	o.Mortard = cmp.Or(o.Mortard, Mortard())
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.Controller && o.Mortarctl == "" {
		o.Mortarctl = Program(t, "mortarctl")
	}
	s, err := New(o)
	harness.Check(t, err)
	f := &Fixture{Site: s, Nodes: s.Groups[0].Nodes, t: t}
	t.Cleanup(f.end)
	return f
}

// Context returns a context that ends with the test, or after several times await.Limit, since it spans many waits.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 3*await.Limit)
	t.Cleanup(cancel)
	return ctx
}

// Dial returns a client that logs nothing and is closed when the test ends.
func Dial(t testing.TB, addrs string, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.Dial(Context(t), addrs, append([]client.Option{client.WithLogger(nil)}, opts...)...)
	harness.Check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// EndWith kills the process when a test ends. It reports a crash, and prints the log if the test has failed.
func (p *Process) EndWith(t testing.TB) {
	t.Cleanup(func() {
		p.Kill()
		if err := p.Crashed(); err != nil {
			t.Error(err)
		} else if t.Failed() {
			t.Log(p.Tail())
		}
	})
}

func (f *Fixture) end() {
	var err error
	if !f.t.Failed() {
		err = f.Site.CheckSums()
	}
	for _, n := range f.Site.AllNodes() {
		if f.CleanStop && n.Running() {
			err = errors.Join(err, n.Daemon().Stop(await.Limit))
		}
	}
	f.Site.Close()
	if err = errors.Join(err, f.Site.Crashed()); err != nil {
		f.t.Errorf("at the end of the test: %v", err)
	}
	if f.t.Failed() {
		f.t.Log(f.Site.Logs())
	}
}

// Start starts a prepared site, or the brokers that are down, and waits until all serve.
func (f *Fixture) Start() *Fixture {
	f.t.Helper()
	harness.Check(f.t, f.Site.Start(f.t.Context()))
	return f
}

// Group returns a view of the fixture whose Nodes are those of another replica group.
func (f *Fixture) Group(i int) *Fixture {
	return &Fixture{Site: f.Site, Nodes: f.Site.Groups[i].Nodes, t: f.t}
}

// Node returns the newest life of a node.
func (f *Fixture) Node(id int) *harness.Daemon { return f.Nodes[id].Daemon() }

// Broker returns the newest life of a standalone broker.
func (f *Fixture) Broker() *harness.Daemon { return f.Node(0) }

// Launch starts the nodes that are not running, without waiting for them.
func (f *Fixture) Launch(ids ...int) {
	f.t.Helper()
	harness.Check(f.t, f.Nodes.Launch(ids...))
}

// Restart kills the nodes if they run, starts them, and waits until they serve.
func (f *Fixture) Restart(ids ...int) {
	f.t.Helper()
	f.Kill(ids...)
	f.Launch(ids...)
	f.AwaitHealthy(ids...)
}

// Stop ends a node with SIGTERM, and requires exit status 0.
func (f *Fixture) Stop(id int) {
	f.t.Helper()
	harness.Check(f.t, f.Node(id).Stop(await.Limit))
}

// AwaitHealthy waits until the nodes serve.
func (f *Fixture) AwaitHealthy(ids ...int) {
	f.t.Helper()
	harness.Check(f.t, f.Nodes.AwaitHealthy(f.t.Context(), ids...))
}

// Await waits until /healthz of a node reports a wanted state. what completes the phrase "the node is".
func (f *Fixture) Await(id int, what string, wanted func(ok bool, state string) bool) {
	f.t.Helper()
	harness.Check(f.t, f.Nodes[id].Await(f.t.Context(), what, wanted))
}

// Leader waits until one of the nodes serves writes, and returns its id.
func (f *Fixture) Leader(ids ...int) int {
	f.t.Helper()
	id, err := f.Nodes.Leader(f.t.Context(), ids...)
	harness.Check(f.t, err)
	return id
}

// Transfer makes a node the leader with mortarmq, and returns the output. It tries again only while the leader finds
// that the node is not ready, as it does if a busy machine stalls the node for 2 s.
func (f *Fixture) Transfer(to int) (stdout string) {
	f.t.Helper()
	await.Until(f.t, fmt.Sprintf("node %d takes over", to), func() error {
		out, stderr, code := Run(f.t, "", Program(f.t, "mortarmq"), "leader", "transfer", strconv.Itoa(to),
			"--server", f.Addrs(), "--admin", f.AdminAddrs(), "--timeout", await.Limit.String())
		if stdout = out; code == 0 {
			return nil
		}
		err := fmt.Errorf("exit status %d: %s", code, stderr)
		if !strings.Contains(stderr, "remains the leader") {
			return await.Permanent(err)
		}
		return err
	})
	return stdout
}

// AwaitFeatures waits until the leader has committed its highest feature level. A new cluster may begin to serve one
// level below it.
func (f *Fixture) AwaitFeatures() {
	f.t.Helper()
	await.Until(f.t, "the feature level is committed", func() error {
		var levels struct {
			Current   int `json:"feature_level"`
			Supported int `json:"supported_level"`
		}
		if err := f.Node(f.Leader()).FetchJSON("/features", &levels); err != nil {
			return err
		}
		if levels.Current != levels.Supported {
			return fmt.Errorf("level %d of %d", levels.Current, levels.Supported)
		}
		return nil
	})
}

// Routes returns the replica groups for a test that sets routes itself, in place of a controller. They authenticate
// with the token of Options.Admin.
func (f *Fixture) Routes() (groups harness.Groups) {
	f.t.Helper()
	for _, g := range f.Site.Groups {
		group, err := g.ReplicaGroup(Context(f.t), g.Name, g.Nodes[0].Admin.Token)
		harness.Check(f.t, err)
		groups = append(groups, group)
	}
	return groups
}

// Receive returns a consumer's next message, and ends the test if none comes.
func Receive(t testing.TB, k *client.Consumer) (m *client.Message) {
	t.Helper()
	select {
	case m = <-k.Messages():
	case <-Context(t).Done():
	}
	if m == nil {
		t.Fatalf("no message of %s was delivered (consumer error: %v)", k.Topic().Name, k.Err())
	}
	return m
}

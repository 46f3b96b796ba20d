package failover

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/cluster"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/fakebroker"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// rig is a cluster that clients reach only through cables, and a standalone broker that holds the other half of its
// spread topics.
type rig struct {
	*site.Fixture
	t   *testing.T
	ctx context.Context
	kit *clientapp.Kit
	// peers carries the connections between the nodes.
	peers *cluster.Network
	// native and webSocket are indexed by node.
	native, webSocket []*cable
	// balancers has the cables among which each balancer chooses.
	balancers map[*fakebroker.Forwarder][]*cable
	// caFile is set if the applications use TLS.
	caFile string
	groups harness.Groups
	// leader is the node that led at the start.
	leader int
}

// buildKit builds the applications with the working tree's clients.
func buildKit(t *testing.T) *clientapp.Kit {
	t.Helper()
	root, err := harness.RepoRoot()
	check(t, err)
	kit, err := clientapp.Build(t.Context(), root, t.TempDir())
	check(t, err)
	return kit
}

func startRig(t *testing.T, kit *clientapp.Kit, usesTLS bool) *rig {
	t.Helper()
	r := &rig{t: t, ctx: site.Context(t), kit: kit, peers: cluster.NewNetwork(),
		balancers: map[*fakebroker.Forwarder][]*cable{}}
	t.Cleanup(func() { check(t, r.peers.Close()) })
	other := site.Prepare(t, site.Options{})
	var config site.Config
	if usesTLS {
		ca := testca.New(t)
		cert, key := ca.Issue("broker", other.Site.Host)
		// The test's own clients do without TLS.
		config = site.Config{"tls_cert_file": cert, "tls_key_file": key, "tls_optional": true}
		r.caFile = ca.File
	}
	maps.Copy(other.Nodes[0].Config, config)
	r.Fixture = site.Prepare(t, site.Options{Nodes: 3, WebSocket: true, Via: r.peers.Via, Config: config})
	for _, n := range r.Nodes {
		r.native = append(r.native, newCable(t, n.ClientAddr))
		r.webSocket = append(r.webSocket, newCable(t, n.WebSocketAddr))
	}
	for _, n := range r.Nodes {
		for id, peer := range n.Config["peers"].([]map[string]any) {
			peer["client_addr"] = r.native[id].addr()
		}
	}
	r.Launch()
	other.Start()
	r.AwaitHealthy()
	r.AwaitFeatures()
	other.AwaitFeatures()
	r.leader = r.Leader()
	r.groups = append(r.Routes(), other.Routes()...)
	r.groups[0].Addrs, r.groups[1].Name = addrsOf(r.native), "g1"
	return r
}

func addrsOf(cables []*cable) (addrs []string) {
	for _, c := range cables {
		addrs = append(addrs, c.addr())
	}
	return addrs
}

// followers returns the nodes other than the first leader.
func (r *rig) followers() []int {
	return slices.DeleteFunc([]int{0, 1, 2}, func(id int) bool { return id == r.leader })
}

// cables returns those of some nodes.
func (r *rig) cables(ids ...int) (cables []*cable) {
	for _, id := range ids {
		cables = append(cables, r.native[id], r.webSocket[id])
	}
	return cables
}

func (r *rig) setCables(state cableState, ids ...int) {
	for _, c := range r.cables(ids...) {
		c.set(state)
	}
}

// balance returns the address of a new load balancer.
func (r *rig) balance(cables []*cable) string {
	balancer, err := fakebroker.Forward(addrsOf(cables)...)
	check(r.t, err)
	r.t.Cleanup(balancer.Close)
	r.balancers[balancer] = cables
	return balancer.Addr()
}

// dropLeaderFromBalancers does what their health checks would.
func (r *rig) dropLeaderFromBalancers() {
	for balancer, cables := range r.balancers {
		balancer.Route(slices.Delete(addrsOf(cables), r.leader, r.leader+1)...)
	}
}

// withClient calls fn with a client that goes past the cables to the followers first, and closes it.
func (r *rig) withClient(fn func(c *client.Client)) {
	r.t.Helper()
	var addrs []string
	for _, id := range append(r.followers(), r.leader) {
		addrs = append(addrs, r.Nodes[id].ClientAddr)
	}
	c := site.Dial(r.t, strings.Join(addrs, ","))
	fn(c)
	check(r.t, c.Close())
}

// createTopic creates a topic with one partition in the cluster and, if it is spread, one in the other broker. It has
// a work queue for the Worker.
func (r *rig) createTopic(name string, spread bool) {
	r.t.Helper()
	if spread {
		_, err := r.groups.Spread(r.ctx, name, 1, 1)
		check(r.t, err)
	}
	r.withClient(func(c *client.Client) {
		if !spread {
			_, err := c.Declare(r.ctx, name, client.DeclareOptions{Partitions: 1})
			check(r.t, err)
		}
		queue := client.GroupOptions{Shared: true, Ordered: true}
		_, err := c.DeclareGroup(r.ctx, name, string(clientapp.Worker), queue)
		check(r.t, err)
	})
}

// awaitWatchers waits until so many clients wait at a follower to hear of an election.
func (r *rig) awaitWatchers(want int) {
	r.t.Helper()
	await.Equal(r.t, "each client watches at a follower", want, func() (sum int) {
		for _, id := range r.followers() {
			sum += int(r.Metrics(id).Sum("mortarmq_network_leader_watchers"))
		}
		return sum
	})
}

// command returns a command of mortarmq that connects as spec says.
func (r *rig) command(spec clientapp.Spec, args ...string) *exec.Cmd {
	args = append(args, "--server", strings.Join(spec.Addrs, ","), "--timeout", await.Limit.String())
	if spec.CAFile != "" {
		args = append(args, "--tls-ca", spec.CAFile)
	}
	cmd := exec.Command(site.Program(r.t, "mortarmq"), args...)
	cmd.Env = site.Environ()
	return cmd
}

// commandFor returns the command of mortarmq that does what the application of a role does.
func (r *rig) commandFor(spec clientapp.Spec) *exec.Cmd {
	switch spec.Role {
	case clientapp.Producer:
		if spec.Key == "" {
			return r.command(spec, "pub", spec.Topic)
		}
		return r.command(spec, "pub", spec.Topic, "--key", spec.Key)
	case clientapp.Worker:
		return r.command(spec, "sub", spec.Topic, "--group", spec.Group, "--exec",
			`read -r value; echo "$MORTARMQ_PARTITION $MORTARMQ_SEQUENCE $value"`)
	case clientapp.FollowerReader:
		return r.command(spec, "sub", spec.Topic, "--read-from", "follower", "--format", clientapp.MessageFormat)
	case clientapp.Administrator:
		create := r.command(spec, "topics", "create", "--partitions", "1")
		const script = `while read -r topic; do "$@" "$topic" >/dev/null || exit; echo "$topic"; done`
		loop := exec.Command("sh", append([]string{"-c", script, "sh"}, create.Args...)...)
		loop.Env = create.Env
		return loop
	default:
		return r.command(spec, "sub", spec.Topic, "--group", spec.Group, "--format", clientapp.MessageFormat)
	}
}

// startApp starts an application that is killed when the test ends.
func (r *rig) startApp(language clientapp.Language, spec clientapp.Spec) (app *clientapp.App) {
	r.t.Helper()
	var err error
	if language == commandLine {
		app, err = clientapp.Start(fmt.Sprint("the command line's ", spec.Role), r.commandFor(spec))
	} else {
		app, err = r.kit.Start(language, spec)
	}
	check(r.t, err)
	r.t.Cleanup(app.Kill)
	return app
}

package cluster

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// connect starts a cluster whose nodes reach each other through a Network.
func connect(t *testing.T, o site.Options) (*rig, *Network) {
	t.Helper()
	n := NewNetwork()
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	o.Via = n.Via
	r := prepare(t, o)
	r.Start()
	return r, n
}

func TestPartition_OldLeaderAcknowledgesNothingBeyondItsLease(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		cut  func(n *Network, leader int, cut bool)
	}{
		{"both ways", func(n *Network, leader int, cut bool) { n.Isolate(leader, cut) }},
		{"the leader hears the others, which don't hear it", func(n *Network, leader int, cut bool) {
			for _, other := range others(leader) {
				n.Lose(leader, other, cut)
			}
		}},
		{"the others hear the leader, which doesn't hear them", func(n *Network, leader int, cut bool) {
			for _, other := range others(leader) {
				n.Lose(other, leader, cut)
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r, n := connect(t, site.Options{Config: shortLease(site.Config{"quorum_timeout_ms": 500})})
			c := r.client()
			topic := r.declare(c, "t")
			r.publish(c, "t", "before", 50, 100)
			old := r.Leader()
			conn := r.conn(old)
			tt.cut(n, old, true)
			r.deposed(old, conn, topic, func() { tt.cut(n, old, false) })
			r.do("read", func(ctx context.Context) error {
				found, err := ReadAll(ctx, c, "t", 50)
				for at, value := range found {
					if value == "late" {
						t.Errorf("%v holds a message that was refused", at)
					}
				}
				return err
			})
		})
	}
}

// deposed waits until a node other than old leads, and checks that old, which is cut off, refuses requests on conn. It
// then calls heal to end the partition, and waits until old follows.
func (r *rig) deposed(old int, conn *harness.Conn, topic uint16, heal func()) {
	r.t.Helper()
	r.Leader(others(old)...)
	for range 3 {
		code, err := answer(conn, topic, "late")
		if err != nil {
			break // it steps down and closes
		}
		if code == 0 {
			r.t.Fatal("the old leader has acknowledged a publish")
		}
		if !code.Retriable() && code != protocol.CodeStaleLeaderEpoch {
			r.t.Errorf("the old leader refuses with %v", code)
		}
	}
	heal()
	r.Await(old, "following", func(ok bool, state string) bool {
		return harness.Follows(ok, state) || harness.Leads(ok, state)
	})
	r.AwaitHealthy()
}

// A follower that takes a while costs nothing but its own lag: the other one carries the quorum.
func TestSlowFollower_TheOthersCarryTheQuorum(t *testing.T) {
	t.Parallel()
	r, n := connect(t, site.Options{})
	c := r.client()
	r.declare(c, "t")
	leader := r.Leader()
	slow := others(leader)[0]
	const delay = 300 * time.Millisecond // each way
	n.Delay(leader, slow, delay)
	n.Delay(slow, leader, delay)
	r.publish(c, "t", "m", 200, 1000)
	disconnects := func() int {
		log, err := os.ReadFile(r.Nodes[leader].DataDir + ".log")
		harness.Check(t, err)
		return strings.Count(string(log), "event=peer.disconnected")
	}
	const alone = 20
	r.do("publish one at a time", func(ctx context.Context) error {
		p, err := c.NewProducer(ctx, "t", client.ProducerOptions{})
		if err != nil {
			return err
		}
		// The slow follower's responses are held back during each publish. A leader that waits for them can acknowledge
		// only after a timeout, or after it has dropped the connection.
		late := 0
		for i := range uint64(alone) {
			r.awaitStored("t", 200+i) // the follower is connected
			before, sent := disconnects(), time.Now()
			n.Lose(slow, leader, true)
			_, err := p.Send(ctx, client.Record{Value: []byte("alone")})
			n.Lose(slow, leader, false)
			if err != nil {
				return err
			}
			if disconnects() > before || time.Since(sent) >= 2*delay {
				late++ // a busy machine may be the reason, but not each time
			}
		}
		if late > alone/2 {
			t.Errorf("%d of %d publishes waited for the slow follower", late, alone)
		}
		return p.Close(ctx)
	})
	n.Delay(leader, slow, 0)
	n.Delay(slow, leader, 0)
	r.AwaitHealthy()
	r.do("read", func(ctx context.Context) error {
		found, err := ReadAll(ctx, c, "t", 200+alone)
		if len(found) != 200+alone {
			t.Errorf("%d messages are stored", len(found))
		}
		return err
	})
}

// namespaces puts each node into a network namespace of its own, so that what is cut is the kernel's routing. It needs the
// privileges of a container's root.
type namespaces struct {
	t      *testing.T
	prefix string
	subnet string
}

// networks numbers the bridges of this process, so that parallel tests get different names and subnets.
var networks atomic.Int32

func startInNamespaces(t *testing.T) (*rig, *namespaces) {
	t.Helper()
	testsize.Invasive(t)
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("there is no ip command: partitions in TestPartition go through a proxy and need none")
	}
	id := os.Getpid()*4 + int(networks.Add(1))%4
	n := &namespaces{t: t, prefix: fmt.Sprintf("mq%dn", id), subnet: fmt.Sprintf("10.%d.%d.", 64+id%128, id/128%256)}
	bridge := n.prefix + "b"
	t.Cleanup(func() {
		_ = n.ip("link", "del", bridge) // those that were made
		for i := range harness.ClusterSize {
			_ = n.ip("link", "del", n.name(i)+"v") // it would go with the namespace, but later: the next test uses the name again
			_ = n.ip("netns", "del", n.name(i))
		}
	})
	steps := [][]string{{"link", "add", bridge, "type", "bridge"}, {"addr", "add", n.subnet + "1/24", "dev", bridge}, {"link", "set", bridge, "up"}}
	for i := range harness.ClusterSize {
		veth, ns := n.name(i)+"v", n.name(i)
		steps = append(steps, []string{"netns", "add", ns}, []string{"link", "add", veth, "type", "veth", "peer", "name", "eth0", "netns", ns},
			[]string{"link", "set", veth, "master", bridge, "up"}, []string{"-n", ns, "addr", "add", n.host(i) + "/24", "dev", "eth0"},
			[]string{"-n", ns, "link", "set", "eth0", "up"}, []string{"-n", ns, "link", "set", "lo", "up"})
	}
	for _, step := range steps {
		if err := n.ip(step...); err != nil {
			t.Skipf("network namespaces are not permitted here (%v): partitions in TestPartition go through a proxy and need none", err)
		}
	}
	secret := fixture.File(t, "secret", "of a test, nobody else's")
	digest := sha256.Sum256([]byte(token))
	r := prepare(t, site.Options{Config: shortLease(site.Config{
		"lease_ms": 3000, "quorum_timeout_ms": 3000, // the topic is declared without a retry
		"peer_secret_file": secret, "auth_token_digests": []string{hex.EncodeToString(digest[:])},
	})})
	for i, node := range r.Nodes {
		node.Binary = fixture.Script(t, fmt.Sprintf(`exec ip netns exec %s '%s' "$@"`, n.name(i), node.Binary))
		node.ClientAddr, node.PeerAddr, node.AdminAddr = n.host(i)+":7188", n.host(i)+":7189", n.host(i)+":7190"
	}
	for i := range r.Nodes {
		r.Join(i, nil)
	}
	r.Start()
	return r, n
}

// token is what clients of nodes in namespaces need: their addresses are no loopback ones.
const token = "of a test"

func (n *namespaces) name(i int) string { return n.prefix + strconv.Itoa(i) }
func (n *namespaces) host(i int) string { return n.subnet + strconv.Itoa(10+i) }

func (n *namespaces) ip(args ...string) error {
	out, err := exec.Command("ip", args...).CombinedOutput()
	if err != nil {
		return errors.Join(fmt.Errorf("ip %s: %s", strings.Join(args, " "), strings.TrimSpace(string(out))), err)
	}
	return nil
}

// lose has what from sends to to go nowhere, or end that: the reverse way stays.
func (n *namespaces) lose(from, to int, lost bool) {
	n.t.Helper()
	verb := "del"
	if lost {
		verb = "add"
	}
	if err := n.ip("-n", n.name(from), "route", verb, "blackhole", n.host(to)+"/32"); err != nil {
		n.t.Fatal(err)
	}
}

// The kernel drops what the leader sends, and what the leader hears arrives: a one-way partition of real packets.
func TestPartition_OneWayInTheKernelEndsTheLeadership(t *testing.T) {
	t.Parallel()
	cutInTheKernel(t, func(n *namespaces, leader, other int, cut bool) { n.lose(leader, other, cut) })
}

// The kernel drops what the leader and the others send to each other.
func TestPartition_BothWaysInTheKernelEndsTheLeadership(t *testing.T) {
	t.Parallel()
	cutInTheKernel(t, func(n *namespaces, leader, other int, cut bool) {
		n.lose(leader, other, cut)
		n.lose(other, leader, cut)
	})
}

// cutInTheKernel calls lose for the leader and each of the others, to cut them off and to end that.
func cutInTheKernel(t *testing.T, lose func(n *namespaces, leader, other int, cut bool)) {
	t.Helper()
	r, n := startInNamespaces(t)
	old := r.Leader()
	conn, err := harness.Dial(r.Nodes[old].ClientAddr, token)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	topic, err := conn.Declare("t", 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, other := range others(old) {
		lose(n, old, other, true)
	}
	r.deposed(old, conn, topic.TopicID, func() {
		for _, other := range others(old) {
			lose(n, old, other, false)
		}
	})
}

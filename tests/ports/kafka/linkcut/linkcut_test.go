//go:build interop

package linkcut

import (
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/cluster"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestMain(m *testing.M) { site.Main(m) }

var check = harness.Check

// rowsVariable holds a regular expression that selects rows. The flag -run does not reach the network namespace.
const rowsVariable = "MORTARMQ_TEST_ROWS"

// These are the nodes' roles before the cut, as offsets from the leader's id.
const leader, follower, otherFollower = 0, 1, 2

type link struct{ from, to int }

var (
	leaderOut    = []link{{leader, follower}, {leader, otherFollower}}
	leaderIn     = []link{{follower, leader}, {otherFollower, leader}}
	followerOut  = []link{{follower, leader}, {follower, otherFollower}}
	toFollower   = []link{{leader, follower}}
	toLeader     = []link{{follower, leader}}
	followerLink = []link{{follower, otherFollower}}
	allLinks     = slices.Concat(leaderOut, followerLink)
)

// fault breaks or repairs the link from one node to another.
type fault func(n *cluster.Network, from, to int, broken bool)

var reset, oneWay fault = (*cluster.Network).Reset, (*cluster.Network).Lose

func silence(n *cluster.Network, from, to int, broken bool) {
	n.Lose(from, to, broken)
	n.Lose(to, from, broken)
}

type row struct {
	name  string
	links []link
	fault fault
	// leaderless is the number of nodes that the cut leaves without a leader.
	leaderless int
	// peerPortOnly lets the nodes still reach each other's client ports.
	peerPortOnly bool
	inCI         bool
}

var rows = []row{
	{name: "leader-silent", links: leaderOut, fault: silence, leaderless: 1, inCI: true},
	{name: "leader-reset", links: leaderOut, fault: reset, leaderless: 1},
	{name: "leader-cannot-send", links: leaderOut, fault: oneWay, leaderless: 1},
	{name: "leader-cannot-receive", links: leaderIn, fault: oneWay, leaderless: 1},
	{name: "leader-peer-port-silent", links: leaderOut, fault: silence, leaderless: 1, peerPortOnly: true},
	{name: "leader-peer-port-reset", links: leaderOut, fault: reset, leaderless: 1, peerPortOnly: true},
	{name: "follower-silent", links: followerOut, fault: silence, leaderless: 1},
	{name: "follower-reset", links: followerOut, fault: reset, leaderless: 1},
	{name: "follower-cannot-send", links: followerOut, fault: oneWay, leaderless: 1},
	{name: "one-link-silent", links: toFollower, fault: silence, leaderless: 1},
	{name: "one-link-reset", links: toFollower, fault: reset, leaderless: 1},
	{name: "one-link-to-follower", links: toFollower, fault: oneWay, leaderless: 1},
	{name: "one-link-to-leader", links: toLeader, fault: oneWay, leaderless: 1},
	{name: "one-link-peer-port-reset", links: toFollower, fault: reset, leaderless: 1, peerPortOnly: true},
	{name: "between-followers-silent", links: followerLink, fault: silence},
	{name: "between-followers-reset", links: followerLink, fault: reset},
	{name: "no-leader-silent", links: allLinks, fault: silence, leaderless: 3, inCI: true},
	{name: "no-leader-reset", links: allLinks, fault: reset, leaderless: 3},
}

func TestInteropLinkCut_EveryClientFindsTheLeader(t *testing.T) {
	forEachRow(t, slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return !r.inCI }), func(t *testing.T, r row) {
		r.run(startDeployment(t, nil), libraries)
	})
}

// The brokers have their default timeouts here, so the log shows how long users' clients take to resume.
func TestSoakLinkCut_EveryClientFindsTheLeader(t *testing.T) {
	forEachRow(t, rows, func(t *testing.T, r row) {
		r.run(startDeployment(t, site.Config{"lease_ms": nil, "quorum_timeout_ms": nil}), libraries)
	})
}

func TestSoakLinkCut_OtherRocketMQClientsLeaveAnIsolatedLeader(t *testing.T) {
	forEachRow(t, rows[:1], func(t *testing.T, r row) { r.run(startDeployment(t, nil), costlyLibraries) })
}

// forEachRow runs one row at a time, in a network namespace.
func forEachRow(t *testing.T, rows []row, run func(*testing.T, row)) {
	_, err := javaCommand(t.Context()) // the jars cannot be downloaded from within the namespace
	check(t, err)
	if rocketclients.InNamespace(t) == nil {
		return
	}
	selected, err := regexp.Compile(os.Getenv(rowsVariable))
	check(t, err)
	for _, r := range rows {
		if selected.MatchString(r.name) {
			t.Run(r.name, func(t *testing.T) { run(t, r) })
		}
	}
}

func (r row) run(d *deployment, libraries []*library) {
	d.startApps(libraries, "running")
	d.awaitProgress(time.Now())
	oldLeader := d.Leader()
	d.t.Logf("node %d leads before the cut", oldLeader)
	r.setBroken(d, oldLeader, true)
	defer r.setBroken(d, oldLeader, false)
	await.Equal(d.t, "the nodes notice the cut", r.leaderless, func() int { return len(unhealthyNodes(d)) })

	var elected time.Time
	if r.leaderless == len(d.Nodes) {
		d.startApps(libraries, "new")
		checkOutage(d)
		r.setBroken(d, oldLeader, false)
		d.Leader()
		elected = time.Now()
	} else {
		d.Leader()
		elected = time.Now()
		d.startApps(libraries, "new")
	}
	d.awaitProgress(elected)
	d.logWaits(libraries, elected)
	d.awaitProgress(time.Now()) // those that resumed early have not been stranded since
	d.checkStored()
	d.awaitDelivered()
	r.checkPauses(d)

	r.setBroken(d, oldLeader, false)
	d.AwaitHealthy()
	awaitOpenPorts(d)
}

func (r row) setBroken(d *deployment, leaderID int, broken bool) {
	for _, l := range r.links {
		from, to := (leaderID+l.from)%len(d.Nodes), (leaderID+l.to)%len(d.Nodes)
		r.fault(d.peerLinks, from, to, broken)
		if !r.peerPortOnly {
			r.fault(d.relayLinks, from, to, broken)
		}
	}
}

func unhealthyNodes(d *deployment) []*site.Node {
	return slices.DeleteFunc(slices.Clone(d.Nodes), func(n *site.Node) bool { return n.Probe(harness.Healthy) == nil })
}

// checkPauses requires that no node has paused a port that could serve its clients.
func (r row) checkPauses(d *deployment) {
	pausingNodes := 0
	for _, n := range d.Nodes {
		log, err := os.ReadFile(n.DataDir + ".log")
		check(d.t, err)
		pauses := regexp.MustCompile(`client\.port_paused.*`).FindAllString(string(log), -1)
		if len(pauses) > 0 {
			pausingNodes++
		}
		if r.peerPortOnly && strings.Contains(strings.Join(pauses, "\n"), n.RocketMQAddr) {
			d.t.Errorf("%s paused its RocketMQ port although it could relay", n.Name)
		}
	}
	if pausingNodes > r.leaderless {
		d.t.Errorf("%d nodes paused a port, but only %d had no leader", pausingNodes, r.leaderless)
	}
}

func awaitOpenPorts(d *deployment) {
	for _, n := range d.Nodes {
		for _, addr := range []string{n.KafkaAddr, n.RocketMQAddr} {
			await.Until(d.t, addr+" is open", func() error {
				conn, err := net.Dial("tcp", addr)
				if err != nil {
					return err
				}
				return conn.Close()
			})
		}
	}
}

// checkOutage watches the clients of a cluster without a leader. A busy machine can only lower their rate.
func checkOutage(d *deployment) {
	const (
		outage = 18 * time.Second // longer than a pause of the Kafka port and the time until the next
		// maxDialRate is per client and second. It allows a pass over the three addresses every 300 ms.
		maxDialRate = 10
	)
	began, before := time.Now(), countDials(d.t)
	time.Sleep(outage)
	rate := float64(countDials(d.t)-before) / time.Since(began).Seconds() / float64(2*len(d.apps))
	d.t.Logf("without a leader, there were %.1f connection attempts per client and second", rate)
	if rate > maxDialRate {
		d.t.Errorf("the limit is %d attempts", maxDialRate)
	}
	for _, a := range d.apps {
		if _, acked := a.acked.resumedAfter(began); acked {
			d.t.Errorf("%s got an acknowledgement without a quorum", a.name)
		}
		failure := a.failedSends.last()
		if a.library.retriesSends && failure != "" {
			d.t.Errorf("%s did not retry: %s", a.name, failure)
		}
	}
}

// countDials returns the number of TCP connection attempts in this network namespace, including refused ones and those
// of the nodes.
func countDials(t *testing.T) int {
	text, err := os.ReadFile("/proc/self/net/snmp")
	check(t, err)
	lines := regexp.MustCompile(`(?m)^Tcp: .*`).FindAllString(string(text), -1)
	names, values := strings.Fields(lines[0]), strings.Fields(lines[1])
	count, err := strconv.Atoi(values[slices.Index(names, "ActiveOpens")])
	check(t, err)
	return count
}

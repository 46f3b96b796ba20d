package kafka

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func (b *testBroker) setElectionWait(d time.Duration) {
	g := &b.kafka.electionGate
	g.mu.Lock()
	defer g.mu.Unlock()
	g.maxWait = d
}

func (b *testBroker) awaitWatching(want bool) {
	b.t.Helper()
	await.Equal(b.t, "whether the gate watches an election", want, func() bool {
		g := &b.kafka.electionGate
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.opened != nil
	})
}

// askDuringElection sends a request while there is no leader, and calls elect once the request is held.
func (n hintingNode) askDuringElection(req kmsg.Request, elect func()) kmsg.Response {
	n.setElectionWait(await.Limit)
	n.loseTo(-1)
	c := n.dial().logIn("root")
	c.send(req)
	n.awaitWatching(true)
	elect()
	return c.receive(req)
}

func TestElectionGate_TheFormerLeaderRefusesOnceItKnowsItsSuccessor(t *testing.T) {
	n := startHintingNode(t)
	for _, req := range []kmsg.Request{
		produceWithHints(0), fetchWithHints(n.topicID, 0), shareFetchRequest("m", 0, n.topicID),
	} {
		expectHint(t, n.askDuringElection(req, func() { n.loseTo(2) }), referredToNode2)
	}
}

func TestElectionGate_TheSuccessorServesEarlyRequests(t *testing.T) {
	n := startHintingNode(t)
	for _, req := range []kmsg.Request{
		produceWithHints(0), fetchWithHints(n.topicID, 0), offsetRequest("orders", latestOffsetQuery),
		epochRequest("orders", 0, 0),
	} {
		resp := n.askDuringElection(req, func() { n.distort.Store(nil) })
		if codes := errorCodes(reflect.ValueOf(resp)); slices.Max(codes) != 0 {
			t.Errorf("%s: the error codes are %v", kmsg.NameForKey(req.Key()), codes)
		}
	}
}

func TestElectionGate_WaitsOnlyOnceForTheSameElection(t *testing.T) {
	n := startHintingNode(t)
	n.loseTo(-1)
	for _, limit := range []time.Duration{time.Millisecond, time.Hour} {
		n.setElectionWait(limit)
		expectHint(t, n.dial().logIn("root").receiveAfter(produceWithHints(0)), refusedWithoutHint)
	}
	n.loseTo(1)
	n.awaitWatching(false)
	expectHint(t, n.askDuringElection(produceWithHints(0), func() { n.loseTo(2) }), referredToNode2)
}

func TestElectionGate_ANodeWithoutPeersRefusesAtOnce(t *testing.T) {
	b := startBroker(t, Options{Nodes: threeNodes, Cluster: &rackCluster{peers: []Peer{{ID: 1}, {ID: 2}}}})
	b.setElectionWait(time.Hour)
	b.follow(-1, false)
	expectHint(t, b.dial().receiveAfter(produceWithHints(0)), refusedWithoutHint)
}

package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const refusedWithoutHint = "error 6, leader -1 in epoch -1"

// describeHint returns the outcome for the first partition of a response, and the response's addresses.
func describeHint(resp kmsg.Response) (text string) {
	setLeader := func(code int16, id, epoch int32) {
		text = fmt.Sprintf("error %d, leader %d in epoch %d", code, id, epoch)
	}
	addBroker := func(b kmsg.FetchResponseBroker) {
		text += fmt.Sprintf(", %d at %s:%d", b.NodeID, b.Host, b.Port)
		if b.Rack != nil {
			text += " in " + *b.Rack
		}
	}
	switch resp := resp.(type) {
	case *kmsg.ProduceResponse:
		p := resp.Topics[0].Partitions[0]
		setLeader(p.ErrorCode, p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		for _, b := range resp.Brokers {
			addBroker(kmsg.FetchResponseBroker(b))
		}
	case *kmsg.FetchResponse:
		p := resp.Topics[0].Partitions[0]
		setLeader(p.ErrorCode, p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		for _, b := range resp.Brokers {
			addBroker(b)
		}
	case *kmsg.ShareFetchResponse:
		p := resp.Topics[0].Partitions[0]
		setLeader(p.ErrorCode, p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		for _, b := range resp.NodeEndpoints {
			addBroker(kmsg.FetchResponseBroker(b))
		}
	case *kmsg.ShareAcknowledgeResponse:
		p := resp.Topics[0].Partitions[0]
		setLeader(p.ErrorCode, p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		for _, b := range resp.NodeEndpoints {
			addBroker(kmsg.FetchResponseBroker(b))
		}
	}
	return text
}

func expectHint(t *testing.T, resp kmsg.Response, want string) {
	t.Helper()
	if got := describeHint(resp); got != want {
		t.Errorf("%s v%d:\n got %s\nwant %s", kmsg.NameForKey(resp.Key()), resp.GetVersion(), got, want)
	}
}

func produceWithHints(partition int32) *kmsg.ProduceRequest {
	req := produceRequest("orders", partition, encode("none", values("a")))
	req.Version = firstProduceWithLeaderHints
	return req
}

func fetchWithHints(id [16]byte, partition int32) *kmsg.FetchRequest {
	req := fetchRequest("", 0)
	req.Version, req.Topics[0].TopicID, req.Topics[0].Partitions[0].Partition = firstFetchWithLeaderHints, id, partition
	return req
}

// hintingNode is node 0 of three, with the topic orders. It leads at first.
type hintingNode struct {
	*testBroker
	topicID [16]byte
}

func startHintingNode(t *testing.T) hintingNode {
	o := withUsers()
	o.ExternalAddr, o.Cluster = "127.0.0.1:0", &rackCluster{peers: []Peer{{1, true, true}, {2, true, true}}}
	for _, node := range threeNodes {
		node.ExternalAddr = fmt.Sprintf("mq%d.example:9094", node.ID)
		o.Nodes = append(o.Nodes, node)
	}
	b := startBroker(t, o)
	created := ask[*kmsg.CreateTopicsResponse](b.dial().logIn("root"), createRequest("orders", 1))
	return hintingNode{b, created.Topics[0].TopicID}
}

// referredToNode2 is the refusal after loseTo(2).
const referredToNode2 = "error 6, leader 2 in epoch 9, 2 at 127.0.0.1:3"

// loseTo makes another node the leader of epoch 9.
func (n hintingNode) loseTo(leader int) {
	n.distort.Store(new(func(v *engine.View) { v.Engine, v.Writable, v.Leader, v.Epoch = nil, false, leader, 9 }))
}

func TestLeaderHint_HasTheAddressForTheClientsListener(t *testing.T) {
	n := startHintingNode(t)
	n.hear(rackReport{Node: 2, Rack: "c"})
	n.loseTo(2)
	inside, outside := n.dial().logIn("root"), dialAddr(t, n.kafka.externalPort.listener.Addr()).logIn("root")
	inSession := fetchWithHints(n.topicID, 0)
	inSession.SessionEpoch = openingEpoch
	for _, req := range []kmsg.Request{
		produceWithHints(0), fetchWithHints(n.topicID, 0), inSession, shareFetchRequest("m", 0, n.topicID),
	} {
		expectHint(t, inside.receiveAfter(req), referredToNode2+" in c")
		expectHint(t, outside.receiveAfter(req), "error 6, leader 2 in epoch 9, 2 at mq2.example:9094 in c")
	}
}

func TestLeaderHint_IsLeftOutForOlderVersionsAndOtherErrors(t *testing.T) {
	n := startHintingNode(t)
	n.loseTo(2)
	root, stranger := n.dial().logIn("root"), n.dial().logIn("stranger")
	for _, req := range []kmsg.Request{produceWithHints(0), fetchWithHints(n.topicID, 0)} {
		expectHint(t, stranger.receiveAfter(req), "error 29, leader -1 in epoch -1")
		req.SetVersion(req.GetVersion() - 1)
		expectHint(t, root.receiveAfter(req), refusedWithoutHint)
	}
}

func TestLeaderHint_GivesAFencedConsumerTheCurrentEpoch(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	req := fetchWithHints(ask[*kmsg.CreateTopicsResponse](c, createRequest("orders", 1)).Topics[0].TopicID, 0)
	req.Topics[0].Partitions[0].CurrentLeaderEpoch = 8
	b.distort.Store(new(func(v *engine.View) { v.Epoch = 9 }))
	expectHint(t, c.receiveAfter(req), "error 74, leader 0 in epoch 9, 0 at "+b.kafka.Addr().String())
}

func TestLeaderHint_CoversOnlyThePartitionsOfItsReplicaGroup(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	topic := g.home.dial().awaitLeaders("orders", allLed).Topics[0]
	for leaderID, leader := range map[int32]*testBroker{0: g.home, secondaryID: g.secondary} {
		n := startClosedNode(t, leader, "", t.TempDir())
		following := leader.View()
		following.Engine, following.Writable = nil, false
		reopening := following
		reopening.Registry = nil
		for _, view := range []*engine.View{&following, &reopening} {
			n.view.Store(view)
			for _, p := range topic.Partitions {
				for _, req := range []kmsg.Request{
					produceWithHints(p.Partition), fetchWithHints(topic.TopicID, p.Partition),
				} {
					want := fmt.Sprintf("error 6, leader %d in epoch %d, %[1]d at 127.0.0.1:1", p.Leader, p.LeaderEpoch)
					if p.Leader != leaderID {
						want = refusedWithoutHint
						expectHint(t, leader.dial().receiveAfter(req), want)
					}
					expectHint(t, n.dial().receiveAfter(req), want)
				}
			}
		}
	}
}

func TestLeaderHint_AwaitsTheElectionIfTheTermEndsDuringTheRequest(t *testing.T) {
	n := startHintingNode(t)
	n.setElectionWait(await.Limit)
	c := &conn{s: n.kafka, Call: api.Call{Context: n.ctx(), Broker: n, View: n.View()}}
	resp := &kmsg.ShareAcknowledgeResponse{Topics: []kmsg.ShareAcknowledgeResponseTopic{{
		TopicID:    n.topicID,
		Partitions: []kmsg.ShareAcknowledgeResponseTopicPartition{{ErrorCode: api.ErrNotLeaderOrFollower}},
	}}}
	n.loseTo(-1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.addLeaderHints(1, resp)
	}()
	n.awaitWatching(true)
	n.loseTo(2)
	<-done
	expectHint(t, resp, referredToNode2)
}

func TestLeaderHint_CostsASuccessfulRequestNoAllocation(t *testing.T) {
	c := new(conn)
	resp := &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{
		{Partitions: make([]kmsg.FetchResponseTopicPartition, 8)},
	}}
	allocations := testing.AllocsPerRun(100, func() {
		c.awaitElection()
		c.addLeaderHints(firstFetchWithLeaderHints, resp)
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func TestHintLimiter_WithholdsAnIgnoredHintUntilTheNextEpoch(t *testing.T) {
	var l hintLimiter
	for _, step := range []struct {
		epoch int32
		at    time.Duration
		want  bool
	}{
		{3, 0, true}, {3, produceHintPeriod - 1, true}, {3, produceHintPeriod, false}, {3, time.Hour, false},
		{4, time.Hour, true},
	} {
		if got := l.admit(step.epoch, time.Unix(0, 0).Add(step.at)); got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}

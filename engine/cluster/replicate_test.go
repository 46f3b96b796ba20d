package cluster

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// countedPeers counts how often each round is sent to each node.
type countedPeers struct {
	meshPeers
	mu   *sync.Mutex
	sent map[sentRound]int
}

type sentRound struct {
	to replica.NodeID
	at replica.Point
}

func (p countedPeers) Append(to replica.NodeID, a *peerwire.Append, payload []byte, owner peerwire.Releaser) bool {
	if owner != nil {
		p.mu.Lock()
		p.sent[sentRound{to, a.Point}]++
		p.mu.Unlock()
	}
	return p.meshPeers.Append(to, a, payload, owner)
}

// A publish after an idle period must not count as unacknowledged by the followers for that whole period. On a busy
// machine they may really do, so one round that is sent once is enough.
func TestReplication_SendsARoundOnceAfterSilence(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	sent := map[sentRound]int{}
	c := newTrio(t, func(o *NodeOptions) { o.Peers = countedPeers{o.Peers.(meshPeers), &mu, sent} })
	topic := c.declare("orders", 1)
	once := 0
	for range 2 {
		time.Sleep(resendAfter + resendAfter/10)
		mu.Lock()
		clear(sent)
		mu.Unlock()
		c.commit(protocol.Pub{TopicID: topic.TopicID, Value: []byte("new")})
		time.Sleep(resendAfter / 10) // for the slower one of the two followers
		mu.Lock()
		for _, n := range sent {
			if n == 1 {
				once++
			}
		}
		mu.Unlock()
	}
	if once == 0 {
		t.Errorf("every round is sent again: %v", sent)
	}
}

// A busy topic waits while a follower needs the time. Metadata and light publishes do not, and nothing is lost.
func TestReplication_PublishesWaitForAFollower(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1)
	leader := c.nodes[c.leader()]
	limit := leader.shard(0).ThrottlePublishes
	limit(1)
	p := newNodePeer(t, leader)
	m := protocol.Pub{TopicID: topic.TopicID, ProducerID: 1, ProducerSeq: 1, Value: make([]byte, 64<<10)}
	req := p.Client.NextRequest()
	p.in.Publish(p.Client, req, &m)
	enginetest.Flush(p.in)
	c.commit(protocol.Pub{TopicID: c.declare("others", 1).TopicID, Value: []byte("light")})
	p.Client.Mu.Lock()
	early := p.Client.Answers[req]
	p.Client.Mu.Unlock()
	limit(0)
	_, err := p.Result(req)
	if early != nil && err == nil {
		t.Error("the publish did not wait")
	}
	if err != nil {
		c.commit(m) // another node leads
	}
}

func TestReplication_LightWritesPassAThrottledBacklog(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	bulkTopic, quietTopic := c.declare("bulk", 1).TopicID, c.declare("quiet", 1).TopicID
	attempt := 0
	await.Until(t, "one leader serves the whole test", func() error {
		attempt++
		leader := c.nodes[c.leader()]
		leader.shard(0).ThrottlePublishes(1)
		defer leader.shard(0).ThrottlePublishes(0)
		bulk, quiet, id := newNodePeer(t, leader), newNodePeer(t, leader), fmt.Sprint("reminder-", attempt)
		var last uint64
		for range 20 {
			last = bulk.Client.NextRequest()
			bulk.in.Publish(bulk.Client, last, &protocol.Pub{TopicID: bulkTopic, Value: make([]byte, 64<<10)})
		}
		enginetest.Flush(bulk.in)
		once := protocol.PubOnce{TopicID: uint32(quietTopic), Messages: []protocol.OnceMessage{enginetest.OnceMessage(id, 100, 3_600_000)}}
		cancel := protocol.Cancel{TopicID: uint32(quietTopic), ID: []byte(id)}
		for _, frame := range [][]byte{once.AppendFrame(nil), cancel.AppendFrame(nil)} {
			req := quiet.Client.NextRequest()
			quiet.in.Request(quiet.Client, req, protocol.Op(frame[4]), enginetest.PayloadOf(frame))
			enginetest.Flush(quiet.in)
			if _, err := quiet.Client.Answer(t, req); err != nil {
				return err
			}
		}
		bulk.Client.Mu.Lock()
		defer bulk.Client.Mu.Unlock()
		if bulk.Client.Answers[last] != nil {
			return errors.New("the backlog did not wait")
		}
		return nil
	})
}

package engine

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/producer"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// The estimate stands where one of fifty rounds takes longer, and follows when more of them do.
func TestCommitLatency_FollowsTheSlowRounds(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var l commitLatency
	settled := func(slow float64) time.Duration {
		sum := time.Duration(0)
		for i := range 20_000 {
			d := time.Millisecond/2 + time.Duration(rng.Int64N(int64(time.Millisecond)))
			if rng.Float64() < slow {
				d = 20 * time.Millisecond
			}
			l.add(d)
			if i >= 10_000 {
				sum += l.get()
			}
		}
		return sum / 10_000
	}
	few := settled(0.001)
	if few < time.Millisecond || few > 2*time.Millisecond {
		t.Errorf("with one slow round of a thousand the estimate is %v, the 98th percentile near 1.5 ms", few)
	}
	if many := settled(0.1); many < 5*few {
		t.Errorf("with every tenth round slow the estimate is %v, and was %v", many, few)
	}
	if again := settled(0.001); again > 2*time.Millisecond {
		t.Errorf("when the slow rounds are over the estimate is %v", again)
	}
}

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

// What is published after a while of silence is new, not something that followers have owed an answer for since. On a busy machine
// they may really do, so one round that is sent once is enough.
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

// A message that was not committed when its leader was deposed may never be, and another one gets its sequence. A node whose disk has
// failed goes on with the windows that it has, and saves them.
func TestReplication_ADeposedLeaderForgetsWhatIsNotCommitted(t *testing.T) {
	s := &shard{eng: &Engine{}, store: &storeLoop{}, dedup: producer.NewDedup(producer.MaxBytes), journal: &wal.Journal{}}
	r := &replication{s: s, leading: true}
	key := producer.Key{Stream: partitionStream(1, 0), Producer: 7}
	var w *producer.Window
	for pseq := uint64(1); pseq <= 10; pseq++ {
		w = s.dedup.Record(w, key, pseq, wal.Sequence(90+pseq))
	}
	s.partitionOf(1, 0).committed = 99
	r.depose(&refusal{})
	if _, v, seq := s.dedup.Check(nil, key, 9); v != producer.Duplicate || seq != 99 {
		t.Errorf("the last committed message again: verdict %d, sequence %d", v, seq)
	}
	if _, v, seq := s.dedup.Check(nil, key, 10); v != producer.Accept {
		t.Errorf("the message that was not committed: verdict %d, sequence %d", v, seq)
	}
}

// Publishes wait while a follower needs the time; what isn't a publish doesn't, and nothing is lost.
func TestReplication_PublishesWaitForAFollower(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1)
	leader := c.nodes[c.leader()]
	r := leader.engine.Load().shards[0].repl
	limit := func(bytes uint64) {
		leader.post(0, &replicaEvent{kind: evStored, step: func() { r.limit = bytes }})
	}
	limit(1)
	p := newNodePeer(t, leader)
	m := protocol.Pub{TopicID: topic.TopicID, ProducerID: 1, ProducerSeq: 1, Value: []byte("late")}
	req := p.c.request()
	p.in.Publish(p.c, req, &m)
	flush(p.in)
	c.declare("others", 1) // it is in the log
	p.c.mu.Lock()
	early := p.c.answers[req]
	p.c.mu.Unlock()
	limit(0)
	_, err := p.result(req)
	if early != nil && err == nil {
		t.Error("the publish did not wait")
	}
	if err != nil {
		c.commit(m) // another node leads
	}
}

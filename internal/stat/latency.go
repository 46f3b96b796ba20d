package stat

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Stage is a part of a publish's time in the broker. StageFlush and StageQuorum overlap.
type Stage uint8

const (
	StageQueue    Stage = iota // from reading the request to sealing its round
	StageFlush                 // from the seal until the round is on this node's disk
	StageQuorum                // from the seal to the commit
	StageResponse              // from the commit until the OK is handed to the connection
	Stages                     // the number of stages
)

func (s Stage) String() string { return [Stages]string{"queue", "flush", "quorum", "response"}[s] }

// SlowCommit describes a round that took longer than the threshold.
type SlowCommit struct {
	Shard int
	// Publishes waited for the round. It is 0 for a flush that none waited for here, such as a follower's.
	Publishes uint32
	Took      time.Duration
	// Stages has 0 for a stage that had not ended, or does not apply.
	Stages [Stages]time.Duration
	// Work is the background work that the flush met.
	Work WorkSet
}

// Longest returns the longest stage. Only the part of StageQuorum after the local flush competes, because a
// commit that waited for this node's disk says nothing about the followers.
func (c SlowCommit) Longest() Stage {
	own := c.Stages
	own[StageQuorum] -= own[StageFlush]
	return Stage(slices.Index(own[:], slices.Max(own[:])))
}

// slowBacklog is how many slow commits wait for their reader. Further ones are only counted.
const slowBacklog = 64

// Latency holds a broker's latency histograms. It outlives the engines of a cluster node, so counts never fall. Any
// goroutine may use it.
type Latency struct {
	Topics TopicLatency

	activity  WorkActivity
	slowAfter time.Duration
	slow      chan SlowCommit

	mu     sync.Mutex
	shards []*ShardLatency
}

// NewLatency returns empty histograms. Commits that take longer than slowAfter are reported, unless it is 0.
func NewLatency(slowAfter time.Duration) *Latency {
	return &Latency{slowAfter: slowAfter, slow: make(chan SlowCommit, slowBacklog)}
}

// SlowCommits delivers the slow commits of all shards to one reader.
func (l *Latency) SlowCommits() <-chan SlowCommit { return l.slow }

// Shard returns the histograms of a shard, created on first use. A nil Latency returns new ones that nobody reads.
func (l *Latency) Shard(id int) *ShardLatency {
	if l == nil {
		return &ShardLatency{Topics: new(TopicLatency), Activity: new(WorkActivity)}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.shards) <= id {
		s := &ShardLatency{
			Topics: &l.Topics, id: len(l.shards), slowAfter: l.slowAfter, slow: l.slow,
			Activity: &l.activity, Work: BackgroundWork{activity: &l.activity},
		}
		s.DiskStalls.Store(new(DiskStalls))
		l.shards = append(l.shards, s)
	}
	return l.shards[id]
}

// Shards returns the histograms of every shard, by id. A nil Latency has none.
func (l *Latency) Shards() []*ShardLatency {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.shards)
}

// Totals are the histograms of a broker at one moment, summed over its shards.
type Totals struct {
	Publish, Delivery, Flush Distribution
	SampledFlush             Distribution
	Stages                   [Stages]Distribution
	Backlogged               uint64
}

// Totals returns the current sums. Those of a nil Latency are empty.
func (l *Latency) Totals() (t Totals) {
	for _, s := range l.Shards() {
		t.Publish = t.Publish.Plus(s.Publish.Load())
		t.Delivery = t.Delivery.Plus(s.Delivery.Load())
		t.Flush = t.Flush.Plus(s.Flush.Load())
		t.SampledFlush = t.SampledFlush.Plus(s.FlushSamples.All.Load())
		for i := range t.Stages {
			t.Stages[i] = t.Stages[i].Plus(s.Stages[i].Load())
		}
		t.Backlogged += s.Backlogged.Load()
	}
	return t
}

// ShardLatency holds the histograms of one shard.
type ShardLatency struct {
	// Publish and Stages count publish requests, Flush counts rounds, and Delivery counts messages.
	Publish Histogram
	Stages  [Stages]Histogram
	Flush   Histogram
	// OldestWrite is set by the shard's journal.
	OldestWrite OldestWrite
	// Slow counts slow commits by their longest stage.
	Slow [Stages]atomic.Uint64
	// Backlogged counts the publish requests that several rounds left behind.
	Backlogged atomic.Uint64
	// FlushSamples leaves out the rounds that queued behind another one's write.
	FlushSamples FlushSamples
	// Topics and Activity are the same for all shards.
	Topics   *TopicLatency
	Activity *WorkActivity

	id        int
	slowAfter time.Duration
	slow      chan<- SlowCommit
	// slowFlushEndedAt is the end of the last flush that CheckFlush reported.
	slowFlushEndedAt atomic.Int64

	mu        sync.Mutex
	followers map[string]*Histogram

	Delivery Histogram // apart from the others, because another thread writes it

	// Work is written by the shard's store.
	Work BackgroundWork

	// DiskStalls is derived from samples of OldestWrite, outside the engine. It is replaced and never changed.
	DiskStalls atomic.Pointer[DiskStalls]
}

// AddPublishes counts n publish requests to a topic that each took d.
func (s *ShardLatency) AddPublishes(topic uint16, d time.Duration, n uint32) {
	s.Publish.Add(d, n)
	s.Topics.Publish.Ensure(topic).Add(d, n)
}

// AddDeliveries counts n deliveries from a topic that each took d.
func (s *ShardLatency) AddDeliveries(topic uint16, d time.Duration, n uint32) {
	s.Delivery.Add(d, n)
	s.Topics.Delivery.Ensure(topic).Add(d, n)
}

// Check reports c if it is slow. It never blocks.
func (s *ShardLatency) Check(c *SlowCommit) {
	if s.slowAfter == 0 || c.Took <= s.slowAfter {
		return
	}
	c.Shard = s.id
	s.Slow[c.Longest()].Add(1)
	select {
	case s.slow <- *c:
	default:
	}
}

// CheckFlush reports the flush of a round that no publish waited for, if it is slow. It skips a round that queued
// behind the last one reported, because a leader seals hundreds of them during a single stall.
func (s *ShardLatency) CheckFlush(sealedAt, flushedAt time.Duration, met WorkSet) {
	took := flushedAt - sealedAt
	if took <= s.slowAfter {
		return
	}
	// The last end is in the future if it came from the clock of an earlier engine.
	if last := time.Duration(s.slowFlushEndedAt.Load()); sealedAt < last && last <= flushedAt {
		return
	}
	s.slowFlushEndedAt.Store(int64(flushedAt))
	s.Check(&SlowCommit{Took: took, Stages: [Stages]time.Duration{StageFlush: took}, Work: met})
}

// Follower returns the histogram of a follower's acknowledgement times, created on first use.
func (s *ShardLatency) Follower(name string) *Histogram {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.followers == nil {
		s.followers = make(map[string]*Histogram)
	}
	if s.followers[name] == nil {
		s.followers[name] = new(Histogram)
	}
	return s.followers[name]
}

// Followers returns every histogram that Follower has created.
func (s *ShardLatency) Followers() map[string]*Histogram {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.followers)
}

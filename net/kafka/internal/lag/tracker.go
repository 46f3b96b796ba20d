// Package lag measures the time lag of Kafka groups: the age of the first message from their positions on.
//
// That message may be on disk or in another replica group, and statistics cannot wait long for it. A Tracker therefore
// keeps a sample for each lagging partition of each group. It works only when statistics are requested.
package lag

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// maxSamples bounds the samples, of about 150 bytes each. The lag in further partitions is unknown.
	maxSamples = 1 << 17
	// refreshWait is how long statistics wait for a refresh, counted from its start.
	refreshWait = 250 * time.Millisecond
	// One call of Source.FindAges has at most positionsPerSearch positions. It ends within searchTimeout even if each
	// needs the most reads.
	positionsPerSearch = 32
	searchTimeout      = 25 * time.Second
	pruneInterval      = time.Minute
	// minClockStep is the smallest step of the clock that is not taken for a delay.
	minClockStep = 5 * time.Second
)

// Source is where a Tracker finds topics and messages.
type Source struct {
	// Context ends the refreshes, which outlive the calls that start them.
	Context context.Context
	// Now is the broker's time.
	Now   time.Time
	Topic func(name string) (*port.Topic, bool)
	// FindAges returns a result for each position in a replica group. An empty name means the local one.
	FindAges func(ctx context.Context, replicaGroup string, at []stat.LogPosition) ([]stat.MessageAge, error)
}

// Tracker holds the samples. Its zero value is ready, and it is safe for concurrent use.
type Tracker struct {
	mu       sync.Mutex
	samples  map[sampleKey]sample
	prunedAt time.Time
	// The last call of Fill had the broker's time brokerTime at filledAt.
	brokerTime, filledAt time.Time
	// refreshes has the running refresh of each replica group, so that an unreachable one does not delay the others.
	refreshes map[string]*refresh
}

type sampleKey struct {
	group            string
	incarnation      uint64
	topic, partition uint16
}

// search is the work that replaces one sample.
type search struct {
	key sampleKey
	// from is the group's position. The search itself may begin later, where an earlier one has stopped.
	from uint64
	at   stat.LogPosition
}

type refresh struct {
	startedAt time.Time
	done      chan struct{}
}

// Fill sets the LagMs of the groups' partitions, where it is known within about twice refreshWait. It also
// corrects their Lag; see subtractGroupCopies.
func (t *Tracker) Fill(ctx context.Context, groups []stat.KafkaGroup, src Source) {
	t.clearIfClockWasSet(src.Now)
	outdated := t.applySamples(groups, src)
	for range 2 { // the first wait may be for another caller's refresh
		finished := false
		for _, r := range t.ensureRefreshes(outdated, src) {
			finished = r.wait(ctx) || finished
		}
		if len(outdated) > 0 {
			outdated = t.applySamples(groups, src)
		}
		if !finished {
			break
		}
	}
	t.subtractGroupCopies(groups, src)
}

// wait reports whether the refresh has finished in time.
func (r *refresh) wait(ctx context.Context) bool {
	ctx, cancel := context.WithDeadline(ctx, r.startedAt.Add(refreshWait))
	defer cancel()
	select {
	case <-r.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// Clear frees the samples.
func (t *Tracker) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.samples = nil
}

// clearIfClockWasSet drops the samples after a step of the broker's time, which changes the age of every message.
func (t *Tracker) clearIfClockWasSet(brokerTime time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if step := brokerTime.Sub(t.brokerTime) - time.Since(t.filledAt); step.Abs() > minClockStep {
		t.samples = nil
	}
	t.brokerTime, t.filledAt = brokerTime, time.Now()
}

// applySamples sets the lags from the current samples, and returns the searches that are needed, by replica group.
func (t *Tracker) applySamples(groups []stat.KafkaGroup, src Source) map[string][]search {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, outdated := time.Now(), map[string][]search{}
	t.pruneIfDue(now)
	capacity := maxSamples - len(t.samples)
	for g, read := range stat.KafkaPositions(groups) {
		topic, ok := src.Topic(read.Topic)
		if !ok {
			continue
		}
		compacted := topic.Settings.Compacted()
		for i := range read.Partitions {
			p := &read.Partitions[i]
			key := sampleKey{g.Group, topic.Incarnation, topic.ID, uint16(p.Partition)}
			s, sampled := t.samples[key]
			switch {
			case isUnreachable(read, p), p.StartUnknown:
				continue
			case p.Lag == 0:
				p.LagMs = new(int64)
				delete(t.samples, key)
				continue
			case !sampled && capacity <= 0:
				continue
			case !sampled:
				capacity--
			}
			from := positionOf(p)
			p.LagMs = s.lagMs(from, now)
			if s.isOutdated(from, compacted || p.ReplicaGroup != "", now) {
				at := stat.LogPosition{Topic: read.Topic, Partition: p.Partition, Sequence: s.resumeAt(from)}
				outdated[p.ReplicaGroup] = append(outdated[p.ReplicaGroup], search{key, from, at})
			}
		}
	}
	return outdated
}

func isUnreachable(t *stat.KafkaTopic, p *stat.KafkaPartition) bool {
	return slices.ContainsFunc(t.Unreachable, func(u stat.Unreachable) bool { return u.ReplicaGroup == p.ReplicaGroup })
}

// pruneIfDue drops the samples that nobody asks for, such as those of deleted groups.
func (t *Tracker) pruneIfDue(now time.Time) {
	if now.Sub(t.prunedAt) >= pruneInterval {
		t.prunedAt = now
		maps.DeleteFunc(t.samples, func(_ sampleKey, s sample) bool { return now.Sub(s.takenAt) > 2*sampleLifetime })
	}
}

// ensureRefreshes returns a refresh for each replica group with searches. If one is running already, the searches are
// left to a later call.
func (t *Tracker) ensureRefreshes(searches map[string][]search, src Source) (running []*refresh) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refreshes == nil {
		t.refreshes = map[string]*refresh{}
	}
	for replicaGroup, list := range searches {
		if t.refreshes[replicaGroup] == nil {
			t.refreshes[replicaGroup] = &refresh{startedAt: time.Now(), done: make(chan struct{})}
			go t.runRefresh(replicaGroup, list, src)
		}
		running = append(running, t.refreshes[replicaGroup])
	}
	return running
}

func (t *Tracker) runRefresh(replicaGroup string, searches []search, src Source) {
	slices.SortFunc(searches, func(a, b search) int { // neighbors can share a read
		return cmp.Or(cmp.Compare(a.key.topic, b.key.topic), cmp.Compare(a.key.partition, b.key.partition),
			cmp.Compare(a.at.Sequence, b.at.Sequence))
	})
	for chunk := range slices.Chunk(searches, positionsPerSearch) {
		if !t.takeSamples(replicaGroup, chunk, src) {
			break
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.refreshes[replicaGroup].done)
	delete(t.refreshes, replicaGroup)
}

// takeSamples runs the searches, and reports whether the replica group has served them.
func (t *Tracker) takeSamples(replicaGroup string, searches []search, src Source) bool {
	positions := make([]stat.LogPosition, len(searches))
	for i := range searches {
		positions[i] = searches[i].at
	}
	ctx, cancel := context.WithTimeout(src.Context, searchTimeout)
	defer cancel()
	ages, err := src.FindAges(ctx, replicaGroup, positions)
	if err != nil || len(ages) != len(positions) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.samples == nil {
		t.samples = map[sampleKey]sample{}
	}
	for i, s := range searches {
		t.samples[s.key] = t.samples[s.key].after(s, ages[i], time.Now())
	}
	return true
}

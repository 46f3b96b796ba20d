package groups

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

const (
	maxPatternBytes = 1024
	// maxPatternTerms bounds the size of a pattern after repetitions such as x{100} are expanded. That bounds the cost
	// of matching.
	maxPatternTerms = 4096
	// maxPatternCacheBytes bounds the memory of a patternCache.
	maxPatternCacheBytes = 16 << 20
)

// topicSource implements reconcile.TopicSource for one registry.
type topicSource struct {
	registry  *port.Registry
	clusterID [16]byte
}

func topicSourceOf(v *engine.View) topicSource { return topicSource{v.Registry, api.KafkaClusterID(v)} }

// Find returns a topic that Kafka clients can read.
func (s topicSource) Find(name string) (reconcile.Topic, bool) {
	t, ok := s.registry.ByName(name)
	if !ok || !api.IsTopicVisible(s.registry, t) {
		return reconcile.Topic{}, false
	}
	return reconcile.Topic{ID: api.DeriveTopicID(s.clusterID, t), PartitionCount: api.TotalPartitionCount(t)}, true
}

// toReconcilePartition converts p to a reconcile.Partition. The topic of p must be in the registry.
func (s topicSource) toReconcilePartition(p partition) reconcile.Partition {
	return reconcile.Partition{TopicID: api.DeriveTopicID(s.clusterID, p.findTopic(s.registry)), Index: int32(p.index)}
}

// byID looks up the named topics, and returns those that exist by their Kafka topic id.
func (s topicSource) byID(names []string) map[[16]byte]*port.Topic {
	topics := map[[16]byte]*port.Topic{}
	for _, name := range names {
		if t, ok := s.registry.ByName(name); ok {
			topics[api.DeriveTopicID(s.clusterID, t)] = t
		}
	}
	return topics
}

// groupByTopic groups a sorted list of partitions by topic.
func groupByTopic(partitions []reconcile.Partition) (topics []kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic) {
	for i, p := range partitions {
		if i == 0 || p.TopicID != partitions[i-1].TopicID {
			topics = append(topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: p.TopicID})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, p.Index)
	}
	return topics
}

// patternCache caches the topics that match each subscription pattern, until the registry changes. It is safe for
// concurrent use.
type patternCache struct {
	mu        sync.Mutex
	registry  *port.Registry
	matches   map[string][]string
	usedBytes int
}

// match returns the sorted topics whose whole name matches. The caller must not modify the list.
func (pc *patternCache) match(registry *port.Registry, pattern string) ([]string, error) {
	pc.mu.Lock()
	names, cached := pc.matches[pattern]
	cached = cached && pc.registry == registry
	pc.mu.Unlock()
	if cached {
		return names, nil
	}
	re, err := compilePattern(pattern)
	if err != nil {
		return nil, err
	}
	names = nil
	size := rowOverheadBytes + len(pattern)
	for _, t := range registry.Topics() {
		if api.IsTopicVisible(registry, t) && re.MatchString(t.Name) {
			names, size = append(names, t.Name), size+rowOverheadBytes
		}
	}
	slices.Sort(names)
	pc.mu.Lock()
	defer pc.mu.Unlock()
	if pc.registry != registry || pc.usedBytes+size > maxPatternCacheBytes {
		pc.registry, pc.matches, pc.usedBytes = registry, map[string][]string{}, 0
	}
	pc.matches[pattern], pc.usedBytes = names, pc.usedBytes+size
	return names, nil
}

func compilePattern(pattern string) (*regexp.Regexp, error) {
	if len(pattern) > maxPatternBytes {
		return nil, fmt.Errorf("it has %d bytes, and the limit is %d", len(pattern), maxPatternBytes)
	}
	// Parse the pattern before adding the anchors. Otherwise a pattern such as "a)|(b" would escape them.
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if n := countTerms(parsed); n > maxPatternTerms {
		return nil, fmt.Errorf("its repetitions expand to %d terms, and the limit is %d", n, maxPatternTerms)
	}
	return regexp.Compile(`^(?:` + parsed.String() + `)$`)
}

func countTerms(re *syntax.Regexp) int {
	if re.Op == syntax.OpLiteral {
		return len(re.Rune)
	}
	n := 0
	for _, sub := range re.Sub {
		n += countTerms(sub)
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return n + 1
}

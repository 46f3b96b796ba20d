package groups

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

const (
	maxPatternBytes = 1024
	// maxPatternTerms bounds a pattern with its counted repetitions written out, and thereby the cost of matching.
	maxPatternTerms = 4096
	// maxCachedBytes bounds the cached results of patterns.
	maxCachedBytes = 16 << 20
)

// topicSource implements reconcile.Topics for one registry.
type topicSource struct {
	registry *coord.Registry
	origin   [16]byte
}

func topicsOf(v *engine.View) topicSource { return topicSource{v.Registry, api.Origin(v)} }

// Find returns a topic that Kafka clients can read.
func (s topicSource) Find(name string) (reconcile.Topic, bool) {
	t, ok := s.registry.ByName(name)
	if !ok || !api.Visible(s.registry, t) {
		return reconcile.Topic{}, false
	}
	return reconcile.Topic{ID: api.TopicID(s.origin, t), Partitions: api.Partitions(t)}, true
}

// partition translates a partition of the registry.
func (s topicSource) partition(p partition) reconcile.Partition {
	return reconcile.Partition{Topic: api.TopicID(s.origin, p.findTopic(s.registry)), Index: int32(p.index)}
}

// byID returns those of the named topics that exist.
func (s topicSource) byID(names []string) map[[16]byte]*coord.Topic {
	topics := map[[16]byte]*coord.Topic{}
	for _, name := range names {
		if t, ok := s.registry.ByName(name); ok {
			topics[api.TopicID(s.origin, t)] = t
		}
	}
	return topics
}

// byTopic groups sorted partitions.
func byTopic(partitions []reconcile.Partition) (topics []kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic) {
	for i, p := range partitions {
		if i == 0 || p.Topic != partitions[i-1].Topic {
			topics = append(topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: p.Topic})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, p.Index)
	}
	return topics
}

// patternCache matches each pattern once per change of the registry. It is safe for concurrent use.
type patternCache struct {
	mu       sync.Mutex
	registry *coord.Registry
	matches  map[string][]string
	bytes    int
}

// match returns the sorted topics whose whole name matches. The caller only reads them.
func (pc *patternCache) match(registry *coord.Registry, pattern string) ([]string, error) {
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
	size := rowOverhead + len(pattern)
	for _, t := range registry.Topics() {
		if api.Visible(registry, t) && re.MatchString(t.Name) {
			names, size = append(names, t.Name), size+rowOverhead
		}
	}
	slices.Sort(names)
	pc.mu.Lock()
	defer pc.mu.Unlock()
	if pc.registry != registry || pc.bytes+size > maxCachedBytes {
		pc.registry, pc.matches, pc.bytes = registry, map[string][]string{}, 0
	}
	pc.matches[pattern], pc.bytes = names, pc.bytes+size
	return names, nil
}

func compilePattern(pattern string) (*regexp.Regexp, error) {
	if len(pattern) > maxPatternBytes {
		return nil, fmt.Errorf("it has %d bytes, and the limit is %d", len(pattern), maxPatternBytes)
	}
	// It is parsed alone first, or one such as "a)|(b" would escape the anchors.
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

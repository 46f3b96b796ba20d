package groups

import (
	"maps"
	"strings"
	"time"
)

// A group's lag counts from its committed offset. Until the first commit in a partition it counts from the group's
// start there, which only the leader's memory holds.

const (
	// maxStarts bounds the starts of all groups, at about 100 bytes each. At most maxGroups groups have any.
	maxStarts = 1 << 17
	// startRetention is how long starts outlive the last use of their group. The alert rules take a group for abandoned
	// after the same time.
	startRetention = 24 * time.Hour
	// maxFirstFetchDelay is how long after its assignment a member may begin to read, and still be recognized.
	maxFirstFetchDelay = time.Minute
	// consoleGroupPrefix begins the names that Kafka's console consumer makes up. It commits nothing in such a group,
	// and never returns to it.
	consoleGroupPrefix = "console-consumer-"
)

// groupStart is where a group began to read a partition.
type groupStart struct {
	offset int64
	// exact is set if a consumer was seen to begin at offset. Otherwise offset is where the partition ended when it was
	// assigned, and the consumer may have begun earlier.
	exact   bool
	notedAt time.Time
	// assignedAt is when a member got the partition, until it begins to read.
	assignedAt time.Time
}

// startTable has the starts of all groups. Its zero value is ready. leaderTerm.mu guards it.
type startTable struct {
	byGroup map[string]*startsOfGroup
	count   int
}

type startsOfGroup struct {
	partitions map[partition]groupStart
	// protocolType is empty if the group's consumers assign partitions themselves.
	protocolType string
	lastUsed     time.Time
}

// of returns a group's starts. The caller must not modify the map.
func (s *startTable) of(group string) map[partition]groupStart {
	if g := s.byGroup[group]; g != nil {
		return g.partitions
	}
	return nil
}

// noteAssigned records where a partition ends that a member has got. A restart or a rebalance keeps the first start.
func (s *startTable) noteAssigned(group string, p partition, end int64, now time.Time) {
	if _, known := s.of(group)[p]; !known {
		s.put(group, p, groupStart{offset: end, notedAt: now})
	}
	if g := s.byGroup[group]; g != nil {
		g.protocolType, g.lastUsed = consumerProtocolType, now
	}
}

// expectFirstFetch records that a member is about to read a partition that has a start.
func (s *startTable) expectFirstFetch(group string, p partition, now time.Time) {
	if at, known := s.of(group)[p]; known {
		at.assignedAt = now
		s.byGroup[group].partitions[p] = at
	}
}

// expectsFirstFetch reports whether a member has just got the partition, and has not begun to read it.
func (s *startTable) expectsFirstFetch(group string, p partition, now time.Time) bool {
	return now.Sub(s.of(group)[p].assignedAt) < maxFirstFetchDelay
}

// noteFirstFetch records where a consumer has begun to read. Only the first consumer after the assignment can move the
// start forward. What a later one skips is still unfinished.
func (s *startTable) noteFirstFetch(group string, p partition, offset int64, now time.Time) {
	if was, known := s.of(group)[p]; known && (was.exact || now.Sub(was.notedAt) > lookupLifetime) {
		offset = min(offset, was.offset)
	}
	s.put(group, p, groupStart{offset: offset, exact: true, notedAt: now})
}

// put sets a start, unless that would exceed a limit.
func (s *startTable) put(group string, p partition, at groupStart) {
	g := s.byGroup[group]
	if _, known := s.of(group)[p]; !known {
		isFull := s.count >= maxStarts || (g == nil && len(s.byGroup) >= maxGroups)
		if isFull || strings.HasPrefix(group, consoleGroupPrefix) {
			return
		}
		s.count++
	}
	if s.byGroup == nil {
		s.byGroup = map[string]*startsOfGroup{}
	}
	if g == nil {
		g = &startsOfGroup{partitions: map[partition]groupStart{}}
		s.byGroup[group] = g
	}
	g.partitions[p], g.lastUsed = at, at.notedAt
}

func (s *startTable) noteUse(group string, now time.Time) {
	if g := s.byGroup[group]; g != nil {
		g.lastUsed = now
	}
}

// remove deletes a group's starts in the partitions for which gone returns true.
func (s *startTable) remove(group string, gone func(partition) bool) {
	g := s.byGroup[group]
	if g == nil {
		return
	}
	s.count -= len(g.partitions)
	maps.DeleteFunc(g.partitions, func(p partition, _ groupStart) bool { return gone(p) })
	s.count += len(g.partitions)
	if len(g.partitions) == 0 {
		delete(s.byGroup, group)
	}
}

func (s *startTable) removeGroup(group string) { s.remove(group, func(partition) bool { return true }) }

// removeObsolete deletes the starts that a commit has replaced, and those of deleted topics and abandoned groups.
func (s *startTable) removeObsolete(o *offsetStore, index topicIndex, inUse func(group string) bool, now time.Time) {
	for name, g := range s.byGroup {
		if inUse(name) {
			g.lastUsed = now
		}
		abandoned := o.byGroup[name] == nil && now.Sub(g.lastUsed) > startRetention
		s.remove(name, func(p partition) bool { return abandoned || o.hasOffset(name, p) || p.findTopic(index) == nil })
	}
}

// topicNamesOf returns the name of the topic of each of a group's starts, unless that topic was deleted.
func (s *startTable) topicNamesOf(group string, index topicIndex) (names []string) {
	for p := range s.of(group) {
		if t := p.findTopic(index); t != nil {
			names = append(names, t.Name)
		}
	}
	return names
}

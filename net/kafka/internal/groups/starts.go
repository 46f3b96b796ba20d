package groups

import (
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// A group's lag counts from its committed offset. Until the first commit in a partition it counts from the group's
// start there. Kafka's clients never see a start, and no response waits for one to be stored.

const (
	// maxTotalStartBytes bounds the starts of all groups, which count as offsets do. At most maxGroups groups have any.
	maxTotalStartBytes = 16 << 20
	// startRetention is how long starts outlive the last use of their group. A group that is scaled to zero needs them
	// as long as it would need offsets: without a position it has no lag, so new messages would raise no alert.
	startRetention = offsetRetention
	// crowdedStartRetention applies instead while the table is over half full, so that programs which make up a name at
	// each run leave space for other groups.
	crowdedStartRetention = 24 * time.Hour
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
	exact bool
	// notedAt is zero if an earlier leader noted the start.
	notedAt time.Time
	// assignedAt is when a member got the partition, until it begins to read.
	assignedAt time.Time
}

// startTable has the starts of all groups. Its zero value is ready. leaderTerm.mu guards it.
type startTable struct {
	byGroup    map[string]*startsOfGroup
	usedBytes  int
	unsentRows []coord.Row
	// onlyInMemory is set if the feature level has kept the starts from being stored.
	onlyInMemory bool
}

type startsOfGroup struct {
	partitions map[partition]groupStart
	// protocolType is empty if the group's consumers assign partitions themselves.
	protocolType string
	// lastUsed is by the broker's clock. useStoredAt is its value in the group's row.
	lastUsed, useStoredAt time.Time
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
	if g := s.byGroup[group]; g != nil && g.protocolType == "" {
		g.protocolType = consumerProtocolType
		s.unsentRows = append(s.unsentRows, startGroupRow(group, g))
	}
	s.noteUse(group, now)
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
	was, known := s.of(group)[p]
	if !known && !s.admits(group) {
		return
	}
	if s.byGroup[group] == nil {
		s.unsentRows = append(s.unsentRows, startGroupRow(group, s.ensureGroup(group, at.notedAt)))
	}
	if !known {
		s.usedBytes += rowSize(group, "")
	}
	if !known || was.offset != at.offset || was.exact != at.exact {
		s.unsentRows = append(s.unsentRows, startRow(group, p, at))
	}
	s.byGroup[group].partitions[p] = at
	s.noteUse(group, at.notedAt)
}

// admits reports whether a group may get another start.
func (s *startTable) admits(group string) bool {
	return s.usedBytes+rowSize(group, "") <= maxTotalStartBytes &&
		(s.byGroup[group] != nil || len(s.byGroup) < maxGroups) &&
		!strings.HasPrefix(group, consoleGroupPrefix)
}

func (s *startTable) ensureGroup(group string, now time.Time) *startsOfGroup {
	if s.byGroup == nil {
		s.byGroup = map[string]*startsOfGroup{}
	}
	if s.byGroup[group] == nil {
		s.byGroup[group] = &startsOfGroup{partitions: map[partition]groupStart{}, lastUsed: now, useStoredAt: now}
	}
	return s.byGroup[group]
}

// noteUse rewrites the group's row at most once per activityWriteInterval.
func (s *startTable) noteUse(group string, now time.Time) {
	g := s.byGroup[group]
	if g == nil {
		return
	}
	g.lastUsed = now
	if now.Sub(g.useStoredAt).Abs() >= activityWriteInterval {
		g.useStoredAt = now
		s.unsentRows = append(s.unsentRows, startGroupRow(group, g))
	}
}

// remove deletes a group's starts in the partitions for which gone returns true.
func (s *startTable) remove(group string, gone func(partition) bool) {
	g := s.byGroup[group]
	if g == nil {
		return
	}
	for p := range g.partitions {
		if gone(p) {
			delete(g.partitions, p)
			s.usedBytes -= rowSize(group, "")
			s.unsentRows = append(s.unsentRows, coord.Row{Key: startKey(group, p)})
		}
	}
	if len(g.partitions) == 0 {
		delete(s.byGroup, group)
		s.unsentRows = append(s.unsentRows, coord.Row{Key: startGroupKey(group)})
	}
}

func (s *startTable) removeGroup(group string) { s.remove(group, func(partition) bool { return true }) }

// removeObsolete deletes the starts that a commit has replaced, and those of deleted topics. If expire is set, it
// also deletes those of groups that have no offsets and have long been unused.
func (s *startTable) removeObsolete(o *offsetStore, index topicIndex, inUse func(group string) bool, expire bool) {
	now, retention := o.now(), startRetention
	if len(s.byGroup) > maxGroups/2 || s.usedBytes > maxTotalStartBytes/2 {
		retention = crowdedStartRetention
	}
	for name, g := range s.byGroup {
		if inUse(name) {
			s.noteUse(name, now)
		}
		expired := expire && o.byGroup[name] == nil && now.Sub(g.lastUsed) > retention
		s.remove(name, func(p partition) bool { return expired || o.hasOffset(name, p) || p.findTopic(index) == nil })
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

package groups

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

const (
	// maxMetadataLen bounds the metadata string of a committed offset, in UTF-16 code units as Kafka counts it.
	maxMetadataLen = 4096
	// maxTotalOffsetBytes bounds the total size of all groups' offsets. Each row counts as rowOverheadBytes, plus the
	// length of the group's name, plus the length of its metadata or protocol type.
	maxTotalOffsetBytes = 64 << 20
	rowOverheadBytes    = 96
	// maxWriteBytes is the size at which a change is split into several ledger records.
	maxWriteBytes = 128 << 10

	// offsetRetention is how long offsets outlive their group's last member or commit.
	offsetRetention = 7 * 24 * time.Hour
	// activityWriteInterval is how often the time of an active group's last activity is written to the table.
	activityWriteInterval = 10 * time.Minute
)

// offsetTable is the replicated table of offsets. *engine.Engine implements it.
type offsetTable interface {
	WriteKafkaRows(rows []coord.Row, done func(error))
	KafkaRows(ctx context.Context) ([]coord.Row, error)
	WallClock() *wallclock.Clock
}

// offsetStore is an in-memory copy of the offsets table, as it will be once all submitted writes have committed.
//
// A change takes effect in this copy at once. Every request that changes or reads the copy waits for lastWriteDone
// before it responds. A partition's next owner therefore sees the previous owner's last commit, and no client sees an
// offset that could still be lost.
//
// After a failed write, the table's contents are unknown and must be loaded again. leaderTerm.mu guards the store.
type offsetStore struct {
	table     offsetTable
	byGroup   map[string]*groupOffsets
	usedBytes int
	// corruptRows has, by group, the rows that cannot be decoded. Until such a group is deleted, it can neither fetch
	// nor commit offsets, and its offsets do not expire.
	corruptRows map[string][]coord.Row
	starts      startTable
	// mayStoreStarts reports whether the feature level allows the rows of starts.
	mayStoreStarts func() bool

	unsentRows []coord.Row
	writeTracker
	// lastWriteDone is closed when all writes submitted so far have committed or failed.
	lastWriteDone <-chan struct{}
}

type groupOffsets struct {
	protocolType string
	// lastActive is when the group last had a member or a commit, by the broker's clock, as stored in the table.
	lastActive time.Time
	// lastUsed is when this leader last saw a member, a commit or a consumer that began to read. It is not stored.
	lastUsed   time.Time
	partitions map[partition]committedOffset
}

// decodeOffsets builds an offsetStore from the rows of the table.
func decodeOffsets(t offsetTable, rows []coord.Row) *offsetStore {
	settled := make(chan struct{})
	close(settled)
	o := &offsetStore{
		table: t, byGroup: map[string]*groupOffsets{}, corruptRows: map[string][]coord.Row{}, lastWriteDone: settled,
	}
	now := t.WallClock().Now()
	for _, r := range rows {
		if o.starts.loadRow(r, now) {
			continue
		}
		d, err := decodeRow(r)
		if err != nil {
			group := groupOfRow(r.Key)
			o.ensureGroup(group, now)
			o.corruptRows[group] = append(o.corruptRows[group], r)
			continue
		}
		g := o.ensureGroup(d.group, now)
		if d.isOffset {
			g.partitions[d.partition] = d.offset
			o.usedBytes += rowSize(d.group, d.offset.metadata)
		} else {
			g.protocolType, g.lastActive = d.protocolType, now
			if d.lastActive.Before(now) {
				g.lastActive = d.lastActive
			}
			o.usedBytes += len(d.protocolType)
		}
	}
	return o
}

func (o *offsetStore) now() time.Time { return o.table.WallClock().Now() }

func (o *offsetStore) isCorrupt(group string) bool { return o.corruptRows[group] != nil }

func rowSize(group, text string) int { return rowOverheadBytes + len(group) + len(text) }

func (o *offsetStore) ensureGroup(group string, now time.Time) *groupOffsets {
	g := o.byGroup[group]
	if g == nil {
		g = &groupOffsets{lastActive: now, partitions: map[partition]committedOffset{}}
		o.byGroup[group] = g
		o.usedBytes += rowSize(group, "")
	}
	return g
}

// offsetsOf returns a group's offsets, including those of deleted topics. The caller must not modify the map.
func (o *offsetStore) offsetsOf(group string) map[partition]committedOffset {
	if g := o.byGroup[group]; g != nil {
		return g.partitions
	}
	return nil
}

// hasOffset reports whether a group has a position in a partition. Some clients commit -1 to clear theirs.
func (o *offsetStore) hasOffset(group string, p partition) bool {
	committed, ok := o.offsetsOf(group)[p]
	return ok && committed.nextOffset >= 0
}

// noteUse records that a consumer of a group is running.
func (o *offsetStore) noteUse(group string) {
	now := o.now()
	if g := o.byGroup[group]; g != nil {
		g.lastUsed = now
	}
	o.starts.noteUse(group, now)
}

// topicNamesOf returns the sorted names of the existing topics in which a group has offsets.
func (o *offsetStore) topicNamesOf(group string, index topicIndex) []string {
	names := map[string]bool{}
	for p := range o.offsetsOf(group) {
		if t := p.findTopic(index); t != nil {
			names[t.Name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// commit stores all the offsets in commits. If they would exceed maxTotalOffsetBytes, it stores none and returns false.
// An empty protocolType leaves the group's stored protocol type unchanged.
func (o *offsetStore) commit(group, protocolType string, commits map[partition]committedOffset) bool {
	growth := o.growthBy(group, commits)
	// Check the space for a new group's own row only if there are no offsets to store. Otherwise commits without
	// offsets could grow the table without limit. ensureGroup adds that row's size to usedBytes.
	neededBytes := growth
	if o.offsetsOf(group) == nil && len(commits) == 0 {
		neededBytes = rowSize(group, "")
	}
	if neededBytes > 0 && o.usedBytes+neededBytes > maxTotalOffsetBytes {
		return false
	}
	g := o.ensureGroup(group, time.Time{})
	o.markActive(group, protocolType)
	o.usedBytes += growth
	for p, c := range commits {
		// Skip unchanged offsets, which idle consumers commit every few seconds.
		if was, ok := g.partitions[p]; !ok || was != c {
			g.partitions[p] = c
			o.unsentRows = append(o.unsentRows, offsetRow(group, p, c))
		}
	}
	return true
}

// markActive records that a group is in use. The group must be in o.byGroup. Its row is rewritten only once per
// activityWriteInterval, or if the protocol type changes.
func (o *offsetStore) markActive(group, protocolType string) {
	o.noteUse(group)
	g := o.byGroup[group]
	if protocolType == "" {
		protocolType = g.protocolType
	}
	if now := o.now(); now.Sub(g.lastActive).Abs() >= activityWriteInterval ||
		protocolType != g.protocolType {
		o.usedBytes += len(protocolType) - len(g.protocolType)
		g.lastActive, g.protocolType = now, protocolType
		o.unsentRows = append(o.unsentRows, groupRow(group, now, protocolType))
	}
}

// removeOffsets deletes a group's offsets in the partitions for which the function gone returns true. A group without
// offsets stays until removeExpired finds it idle.
func (o *offsetStore) removeOffsets(group string, gone func(partition) bool) {
	g := o.byGroup[group]
	if g == nil {
		return
	}
	for p, was := range g.partitions {
		if gone(p) {
			delete(g.partitions, p)
			o.usedBytes -= rowSize(group, was.metadata)
			o.unsentRows = append(o.unsentRows, coord.Row{Key: offsetKey(group, p)})
		}
	}
}

// removeGroup deletes a group with its offsets.
func (o *offsetStore) removeGroup(group string) {
	if g := o.byGroup[group]; g != nil {
		o.removeOffsets(group, func(partition) bool { return true })
		for _, r := range o.corruptRows[group] {
			o.unsentRows = append(o.unsentRows, coord.Row{Key: r.Key})
		}
		delete(o.corruptRows, group)
		delete(o.byGroup, group)
		o.usedBytes -= rowSize(group, g.protocolType)
		o.unsentRows = append(o.unsentRows, coord.Row{Key: groupKey(group)})
	}
}

// removeExpired deletes the offsets of deleted topics, and idle groups without offsets. If expire is set, it also
// deletes the groups that have been idle for offsetRetention, and returns their names.
func (o *offsetStore) removeExpired(index topicIndex, inUse func(group string) bool, expire bool) (expired []string) {
	clock := o.table.WallClock()
	now := clock.Now()
	aging := time.UnixMilli(int64(clock.AgingMs(offsetRetention)))
	for name, g := range o.byGroup {
		if o.isCorrupt(name) {
			continue
		}
		o.removeOffsets(name, func(p partition) bool { return p.findTopic(index) == nil })
		switch {
		case inUse(name):
			o.markActive(name, "")
		case len(g.partitions) == 0 && now.Sub(g.lastActive) >= activityWriteInterval:
			o.removeGroup(name)
			// lastActive can lag
		case expire && aging.Sub(g.lastActive) > offsetRetention+activityWriteInterval+cleanupInterval:
			o.removeGroup(name)
			expired = append(expired, name)
		}
	}
	return expired
}

// submitChanges submits the changes since the last call, and returns lastWriteDone.
func (o *offsetStore) submitChanges() <-chan struct{} {
	o.unsentRows = append(o.unsentRows, o.starts.takeRows(o.mayStoreStarts)...)
	for rows := o.unsentRows; len(rows) > 0; {
		n := 0
		for size := 0; n < len(rows) && size < maxWriteBytes; n++ {
			size += len(rows[n].Key) + len(rows[n].Value)
		}
		settled, end := o.beginWrite()
		o.table.WriteKafkaRows(rows[:n], end)
		o.lastWriteDone, rows = settled, rows[n:]
	}
	o.unsentRows = nil
	return o.lastWriteDone
}

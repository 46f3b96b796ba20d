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
	// maxMetadataLen bounds the text of a committed offset, in UTF-16 code units as Kafka counts it.
	maxMetadataLen = 4096
	// maxOffsetBytes bounds all offsets. A group or an offset counts as rowOverhead plus its group's name and its own text.
	maxOffsetBytes = 64 << 20
	rowOverhead    = 96
	// writeBytes is the size at which a change is split into several ledger records.
	writeBytes = 128 << 10

	// retention is how long offsets outlive their group's last member or commit.
	retention = 7 * 24 * time.Hour
	// activeRefresh is how old a group's stored time of activity may get before it is written again.
	activeRefresh = 10 * time.Minute
)

// table is the replicated table of *engine.Engine.
type table interface {
	WriteKafkaRows(rows []coord.Row, done func(error))
	KafkaRows(ctx context.Context) ([]coord.Row, error)
	WallClock() *wallclock.Clock
}

// offsets is the table as it will be once all submitted writes have committed. A change takes effect here at once, and whoever changed or read
// anything waits for settled before responding. So a member's last commit is visible to the partition's next owner, and nobody is told of an
// offset that could still be lost. After a failed write the contents are unknown and must be loaded again.
//
// Its owner serializes access.
type offsets struct {
	table  table
	groups map[string]*groupOffsets
	bytes  int
	// corrupt has each group's rows that cannot be decoded. Such a group neither reads nor commits offsets, and nothing
	// of it expires, until it is deleted.
	corrupt map[string][]coord.Row

	unsent []coord.Row
	writes
	// settled is that of the latest write.
	settled <-chan struct{}
}

type groupOffsets struct {
	protocolType string
	// active is the stored time of the last member or commit, by the broker's clock.
	active     time.Time
	partitions map[partition]offset
}

// decodeOffsets builds the index of a table's rows.
func decodeOffsets(t table, rows []coord.Row) *offsets {
	settled := make(chan struct{})
	close(settled)
	o := &offsets{table: t, groups: map[string]*groupOffsets{}, corrupt: map[string][]coord.Row{}, settled: settled}
	now := t.WallClock().Now()
	for _, r := range rows {
		d, err := decodeRow(r)
		if err != nil {
			group := ownerOfRow(r.Key)
			o.open(group, now)
			o.corrupt[group] = append(o.corrupt[group], r)
			continue
		}
		g := o.open(d.group, now)
		if d.isOffset {
			g.partitions[d.partition] = d.offset
			o.bytes += cost(d.group, d.offset.metadata)
		} else {
			g.protocolType, g.active = d.protocolType, now
			if d.active.Before(now) {
				g.active = d.active
			}
			o.bytes += len(d.protocolType)
		}
	}
	return o
}

func (o *offsets) isCorrupt(group string) bool { return o.corrupt[group] != nil }

func cost(group, text string) int { return rowOverhead + len(group) + len(text) }

func (o *offsets) open(group string, now time.Time) *groupOffsets {
	g := o.groups[group]
	if g == nil {
		g = &groupOffsets{active: now, partitions: map[partition]offset{}}
		o.groups[group] = g
		o.bytes += cost(group, "")
	}
	return g
}

// of returns a group's offsets, including those of deleted topics. The caller only reads them.
func (o *offsets) of(group string) map[partition]offset {
	if g := o.groups[group]; g != nil {
		return g.partitions
	}
	return nil
}

// topics returns the sorted names of the existing topics in which a group has offsets.
func (o *offsets) topics(group string, index topicIndex) []string {
	names := map[string]bool{}
	for p := range o.of(group) {
		if t := p.in(index); t != nil {
			names[t.Name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// commit stores offsets, all or none. It reports false if they would exceed maxOffsetBytes. An empty protocolType keeps the stored one.
func (o *offsets) commit(group, protocolType string, commits map[partition]offset) bool {
	old, growth := o.of(group), 0
	if old == nil && len(commits) == 0 {
		growth = cost(group, "")
	}
	for p, c := range commits {
		growth += o.growth(group, p, c)
	}
	if growth > 0 && o.bytes+growth > maxOffsetBytes {
		return false
	}
	g := o.open(group, time.Time{})
	o.touch(group, protocolType)
	o.bytes += growth
	for p, c := range commits {
		// Idle consumers commit the same offsets every few seconds.
		if was, ok := g.partitions[p]; !ok || was != c {
			g.partitions[p] = c
			o.unsent = append(o.unsent, offsetRow(group, p, c))
		}
	}
	return true
}

// touch notes that a group that has offsets is in use.
func (o *offsets) touch(group, protocolType string) {
	g := o.groups[group]
	if protocolType == "" {
		protocolType = g.protocolType
	}
	if now := o.table.WallClock().Now(); now.Sub(g.active).Abs() >= activeRefresh || protocolType != g.protocolType {
		o.bytes += len(protocolType) - len(g.protocolType)
		g.active, g.protocolType = now, protocolType
		o.unsent = append(o.unsent, groupRow(group, now, protocolType))
	}
}

// remove deletes the offsets for which gone is true. The group outlives its last offset until a sweep finds it idle.
func (o *offsets) remove(group string, gone func(partition) bool) {
	g := o.groups[group]
	if g == nil {
		return
	}
	for p, was := range g.partitions {
		if gone(p) {
			delete(g.partitions, p)
			o.bytes -= cost(group, was.metadata)
			o.unsent = append(o.unsent, coord.Row{Key: offsetKey(group, p)})
		}
	}
}

// removeGroup deletes a group with its offsets.
func (o *offsets) removeGroup(group string) {
	if g := o.groups[group]; g != nil {
		o.remove(group, func(partition) bool { return true })
		for _, r := range o.corrupt[group] {
			o.unsent = append(o.unsent, coord.Row{Key: r.Key})
		}
		delete(o.corrupt, group)
		delete(o.groups, group)
		o.bytes -= cost(group, g.protocolType)
		o.unsent = append(o.unsent, coord.Row{Key: groupKey(group)})
	}
}

// sweep deletes the offsets of deleted topics and, if expire is set, of idle groups, whose names it returns.
func (o *offsets) sweep(index topicIndex, inUse func(group string) bool, expire bool) (expired []string) {
	clock := o.table.WallClock()
	now := clock.Now()
	aging := time.UnixMilli(int64(clock.AgingMs(retention)))
	for name, g := range o.groups {
		if o.isCorrupt(name) {
			continue
		}
		o.remove(name, func(p partition) bool { return p.in(index) == nil })
		switch {
		case inUse(name):
			o.touch(name, "")
		case len(g.partitions) == 0 && now.Sub(g.active) >= activeRefresh:
			o.removeGroup(name)
		case expire && aging.Sub(g.active) > retention+activeRefresh+sweepEvery: // active lags by as much
			o.removeGroup(name)
			expired = append(expired, name)
		}
	}
	return expired
}

// flush submits the changes since the last call and returns settled.
func (o *offsets) flush() <-chan struct{} {
	for rows := o.unsent; len(rows) > 0; {
		n := 0
		for size := 0; n < len(rows) && size < writeBytes; n++ {
			size += len(rows[n].Key) + len(rows[n].Value)
		}
		settled, end := o.begin()
		o.table.WriteKafkaRows(rows[:n], end)
		o.settled, rows = settled, rows[n:]
	}
	o.unsent = nil
	return o.settled
}

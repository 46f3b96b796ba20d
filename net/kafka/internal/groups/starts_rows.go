package groups

import (
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// From feature.KafkaStarts on, the offsets table also has the starts. Their keys are those of a group and of an offset
// (see rows.go), followed by startKeySuffix.
//
//	         value
//	group    version u8 | used_ms i64 | protocol type
//	start    version u8 | offset i64 | exact u8
const (
	startKeySuffix = "s"
	startRowLen    = 1 + 8 + 1
)

func startGroupKey(group string) string { return groupKey(group) + startKeySuffix }

func startKey(group string, p partition) string { return offsetKey(group, p) + startKeySuffix }

func startGroupRow(group string, g *startsOfGroup) coord.Row {
	return coord.Row{Key: startGroupKey(group), Value: groupRow(group, g.lastUsed, g.protocolType).Value}
}

func startRow(group string, p partition, at groupStart) coord.Row {
	var exact byte
	if at.exact {
		exact = 1
	}
	value := be.AppendUint64([]byte{offsetsRowVersion}, uint64(at.offset))
	return coord.Row{Key: startKey(group, p), Value: append(value, exact)}
}

// loadRow adds a row of the offsets table, and returns false if it is not one of the starts.
//
// A malformed value is deleted and does not stop its group, because a start decides nothing that is delivered.
func (s *startTable) loadRow(r coord.Row, now time.Time) bool {
	// An offset's key can end with the suffix too, but is then too short without it.
	key, hasSuffix := strings.CutSuffix(r.Key, startKeySuffix)
	d, ok := decodeKey(key)
	if !hasSuffix || !ok {
		return false
	}
	if !d.isOffset {
		if stored, err := decodeRow(coord.Row{Key: key, Value: r.Value}); err == nil {
			g := s.ensureGroup(d.group, now)
			g.protocolType = stored.protocolType
			if stored.lastActive.Before(now) {
				g.lastUsed, g.useStoredAt = stored.lastActive, stored.lastActive
			}
			return true
		}
	} else if len(r.Value) == startRowLen && r.Value[0] == offsetsRowVersion {
		at := groupStart{offset: int64(be.Uint64(r.Value[1:])), exact: r.Value[9] == 1}
		s.ensureGroup(d.group, now).partitions[d.partition] = at
		s.usedBytes += rowSize(d.group, "")
		return true
	}
	s.unsentRows = append(s.unsentRows, coord.Row{Key: r.Key})
	return true
}

// takeRows returns the rows that bring the table up to date. It returns none while mayStore reports that the feature
// level is too low, and all of them once it has risen.
func (s *startTable) takeRows(mayStore func() bool) []coord.Row {
	rows := s.unsentRows
	s.unsentRows = nil
	switch {
	case len(rows) == 0 && !s.onlyInMemory:
		return nil
	case !mayStore():
		s.onlyInMemory = true
		return nil
	case s.onlyInMemory:
		s.onlyInMemory = false
		return s.allRows()
	}
	return rows
}

func (s *startTable) allRows() (rows []coord.Row) {
	for name, g := range s.byGroup {
		rows = append(rows, startGroupRow(name, g))
		for p, at := range g.partitions {
			rows = append(rows, startRow(name, p, at))
		}
	}
	return rows
}

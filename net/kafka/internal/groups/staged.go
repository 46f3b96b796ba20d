package groups

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
)

// overrideStagedTimeout bounds how long a change of offsets waits for open transactions that are about to commit the
// same offsets.
const overrideStagedTimeout = 5 * time.Second

// stagedOffsetAccess gives access to the staged offsets: those that open transactions will write when they commit. The
// function is engine.Engine.KafkaTransactions, or nil. Callers hold leaderTerm.mu, so no offset is staged or committed
// during a call.
type stagedOffsetAccess func(func(*kafkatxn.Machine)) error

// ifAnyStaged runs f on the transaction coordinator if any transaction has staged offsets.
func (s stagedOffsetAccess) ifAnyStaged(f func(*kafkatxn.Machine)) {
	if s == nil {
		return
	}
	_ = s(func(m *kafkatxn.Machine) { // without a coordinator there are no transactions
		if m.HasStaged() {
			f(m)
		}
	})
}

// byGroup returns, by group, the partitions that have a staged offset whose row key begins with prefix.
func (s stagedOffsetAccess) byGroup(prefix string) map[string][]partition {
	var keys map[string]bool
	s.ifAnyStaged(func(m *kafkatxn.Machine) { keys = m.Unstable(prefix) })
	groups := map[string][]partition{}
	for key := range keys {
		if d, ok := decodeKey(key); ok {
			groups[d.group] = append(groups[d.group], d.partition)
		}
	}
	return groups
}

// overrideStaged must be called before offsets are committed or deleted in o. It updates the open transactions that
// have staged offsets for the same partitions, so that they cannot undo the change when they commit.
//
// If one of those transactions is busy, overrideStaged returns a channel. The caller must then change nothing, and try
// again when the channel is closed.
func (s stagedOffsetAccess) overrideStaged(
	o *offsetStore, group string, commits map[partition]committedOffset, deleted []partition,
) (retry <-chan struct{}) {
	s.ifAnyStaged(func(m *kafkatxn.Machine) {
		rows := offsetRows(group, commits)
		for _, p := range deleted {
			rows = append(rows, kafkatxn.Row{Key: offsetKey(group, p)})
		}
		busyID := m.Supersede(rows, func([]kafkatxn.Row) (stored func(error)) {
			o.lastWriteDone, stored = o.beginWrite()
			return stored
		})
		if busyID != "" {
			idle := make(chan struct{})
			m.WhenIdle(busyID, func() { close(idle) })
			retry = idle
		}
	})
	return retry
}

func offsetRows(group string, commits map[partition]committedOffset) []kafkatxn.Row {
	rows := make([]kafkatxn.Row, 0, len(commits))
	for p, next := range commits {
		rows = append(rows, kafkatxn.Row(offsetRow(group, p, next)))
	}
	return rows
}

// changeOffsets runs f within withOffsets. If f returns a channel from overrideStaged, changeOffsets waits for that
// channel and runs f again, for up to overrideStagedTimeout.
func (t *leaderTerm) changeOffsets(f func(o *offsetStore) (retry <-chan struct{})) int16 {
	for deadline := time.Now().Add(overrideStagedTimeout); t.ctx.Err() == nil && time.Now().Before(deadline); {
		var retry <-chan struct{}
		if code := t.withOffsets(func(o *offsetStore) { retry = f(o) }); code != 0 || retry == nil {
			return code
		}
		select {
		case <-retry:
		case <-time.After(time.Until(deadline)):
		case <-t.ctx.Done():
		}
	}
	return t.unavailableCode()
}

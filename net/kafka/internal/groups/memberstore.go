package groups

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// rowTable is a replicated table in the ledger. coord.Table implements it.
type rowTable interface {
	Write(rows []coord.Row, done func(error))
	Rows(ctx context.Context) ([]coord.Row, error)
}

// memberStore stores the members of classic groups, so that the next leader continues without a rebalance.
//
// A group's row may be missing, which only costs a rebalance. But the row must never be older than a response that a
// member has received. So a response waits for the group's latest write and, if that write fails, for the deletion of
// the row.
//
// Its methods are safe for concurrent use. A nil memberStore stores nothing.
type memberStore struct {
	table rowTable
	// clusterID is stored in every row. A restored backup has a new cluster id, and so does not continue the groups of
	// the original. Their members would otherwise keep positions that the restored partitions may not have.
	clusterID [16]byte
	log       *slog.Logger

	loadMu sync.Mutex
	loaded atomic.Bool

	mu sync.Mutex
	// pendingWrites has each group's latest write, until that is known to have committed.
	pendingWrites map[string]*memberWrite
	warnedAt      time.Time
}

// memberWrite is one write of a row. err is set before done is closed.
type memberWrite struct {
	isDeletion bool
	done       chan struct{}
	err        error
}

func newMemberStore(table rowTable, cluster [16]byte, log *slog.Logger) *memberStore {
	return &memberStore{table: table, clusterID: cluster, log: log, pendingWrites: map[string]*memberWrite{}}
}

// load reads the stored groups and calls restore for each. After the first success it does nothing. It returns false if
// the table cannot be read now.
func (r *memberStore) load(ctx context.Context, restore func(group string, s membership.Snapshot)) bool {
	if r == nil || r.loaded.Load() {
		return true
	}
	r.loadMu.Lock()
	defer r.loadMu.Unlock()
	if r.loaded.Load() {
		return true
	}
	rows, err := readAfterBarrier(ctx, r.table)
	if err != nil {
		r.log.Debug("cannot load the members of Kafka groups", "err", err)
		return false
	}
	for _, row := range rows {
		cluster, s, err := decodeMembers(row.Value)
		if err != nil {
			r.warnNotStored(row.Key, err)
		}
		if err == nil && cluster == r.clusterID {
			restore(row.Key, s)
		} else {
			r.store(row.Key, &membership.Snapshot{})
		}
	}
	r.loaded.Store(true)
	return true
}

// readAfterBarrier returns a table's rows once all earlier writes have committed or failed. To be sure of that, it
// first commits a write that changes nothing.
func readAfterBarrier(ctx context.Context, table rowTable) ([]coord.Row, error) {
	const noGroup = "\x00"
	barrier := make(chan error, 1)
	table.Write([]coord.Row{{Key: noGroup}}, func(err error) { barrier <- err })
	select {
	case err := <-barrier:
		if err != nil {
			return nil, err
		}
		return table.Rows(ctx)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (r *memberStore) submitRow(row coord.Row) *memberWrite {
	w := &memberWrite{isDeletion: row.Value == nil, done: make(chan struct{})}
	r.table.Write([]coord.Row{row}, func(err error) {
		w.err = err
		close(w.done)
	})
	return w
}

// store starts to write a group's row, or to delete it if the group is empty. The caller must serialize the calls for
// one group.
func (r *memberStore) store(group string, s *membership.Snapshot) {
	if r == nil {
		return
	}
	row := coord.Row{Key: group}
	if len(s.Members) > 0 {
		row.Value = encodeMembers(r.clusterID, s)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pendingWrites[group] = r.submitRow(row)
}

// awaitStored waits until a group's row is up to date or deleted. It returns false if ctx ends, or if the row can be
// neither written nor deleted now.
func (r *memberStore) awaitStored(ctx context.Context, group string) bool {
	if r == nil {
		return true
	}
	r.mu.Lock()
	w := r.pendingWrites[group]
	r.mu.Unlock()
	for retried := false; w != nil; retried = true {
		select {
		case <-w.done:
		case <-ctx.Done():
			return false
		}
		if (w.err != nil && retried && w.isDeletion) || ctx.Err() != nil {
			return false
		}
		w = r.finishWrite(group, w)
	}
	return true
}

// finishWrite handles a write's result. If the group's latest write has failed, it submits the row's deletion. It
// returns the next write to wait for, or nil.
func (r *memberStore) finishWrite(group string, w *memberWrite) *memberWrite {
	if w.err != nil && !w.isDeletion {
		r.warnNotStored(group, w.err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch latest := r.pendingWrites[group] == w; {
	case latest && w.err == nil:
		delete(r.pendingWrites, group)
	case latest:
		r.pendingWrites[group] = r.submitRow(coord.Row{Key: group})
	case w.err == nil:
		return nil
	}
	return r.pendingWrites[group]
}

// awaitAllStored waits for the pending write of every group. That handles the results of writes that no request waits
// for, such as those after a session timeout.
func (r *memberStore) awaitAllStored(ctx context.Context) {
	if r == nil {
		return
	}
	r.mu.Lock()
	groups := slices.Collect(maps.Keys(r.pendingWrites))
	r.mu.Unlock()
	for _, group := range groups {
		if !r.awaitStored(ctx, group) {
			return
		}
	}
}

func (r *memberStore) warnNotStored(group string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.warnedAt) > time.Minute {
		r.warnedAt = time.Now()
		r.log.Warn("the members of a Kafka group are not stored, so a change of the leader will rebalance it",
			logevent.KafkaMembersNotStored.Attr(), "group", group, "err", err)
	}
}

// awaitMembersStored returns 0 once a group's row is up to date or deleted, or else the code to refuse a request with.
func (t *leaderTerm) awaitMembersStored(group string) int16 {
	if !t.memberStore.awaitStored(t.ctx, group) {
		return t.unavailableCode()
	}
	return 0
}

// loadClassicGroups loads the classic groups that the previous leader stored, unless that is already done. It runs
// before each request. It returns 0, or the code to refuse the request with.
func (t *leaderTerm) loadClassicGroups() int16 {
	loaded := t.memberStore.load(t.ctx, func(name string, s membership.Snapshot) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if g := t.ensureClassicGroup(name); g != nil {
			g.LoadSnapshot(time.Since(t.startedAt), s)
			t.updateClassicGroup(g, func(time.Duration) {}) // starts its timer
		}
	})
	if !loaded {
		return t.unavailableCode()
	}
	return 0
}

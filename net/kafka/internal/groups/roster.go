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

// rosterTable is coord.Table.
type rosterTable interface {
	Write(rows []coord.Row, done func(error))
	Rows(ctx context.Context) ([]coord.Row, error)
}

// roster stores the members of the groups during one term, so that the next term continues without a rebalance.
//
// A row may be missing, which only costs that rebalance. It must never be older than what a member has been told. So
// responses wait for the group's latest write, and when that fails, for the deletion of the row.
//
// Its methods are safe for concurrent use. A nil roster stores nothing.
type roster struct {
	table rosterTable
	// cluster is in every row. A restored backup has another id, and does not continue the groups of its original:
	// their members would keep positions that the restored partitions may not have.
	cluster [16]byte
	// enabled reports whether the feature level allows rows. It may become true during the term.
	enabled func() bool
	log     *slog.Logger

	loading sync.Mutex
	loaded  atomic.Bool

	mu sync.Mutex
	// pending has each group's latest write, until that is known to have committed.
	pending map[string]*rosterWrite
	warned  time.Time
}

// rosterWrite is one write of a row. err is set before done is closed.
type rosterWrite struct {
	deletes bool
	done    chan struct{}
	err     error
}

func newRoster(table rosterTable, cluster [16]byte, enabled func() bool, log *slog.Logger) *roster {
	return &roster{table: table, cluster: cluster, enabled: enabled, log: log, pending: map[string]*rosterWrite{}}
}

// load passes the stored groups to restore, unless it has done so before. It reports false if it cannot read them now.
func (r *roster) load(ctx context.Context, restore func(group string, s membership.Snapshot)) bool {
	if r == nil || r.loaded.Load() {
		return true
	}
	r.loading.Lock()
	defer r.loading.Unlock()
	if r.loaded.Load() {
		return true
	}
	rows, err := r.read(ctx)
	if err != nil {
		r.log.Debug("cannot load the members of Kafka groups", "err", err)
		return false
	}
	for _, row := range rows {
		cluster, s, err := decodeRoster(row.Value)
		if err != nil {
			r.warn(row.Key, err)
		}
		if err == nil && cluster == r.cluster {
			restore(row.Key, s)
		} else {
			r.store(row.Key, &membership.Snapshot{})
		}
	}
	r.loaded.Store(true)
	return true
}

// read returns the rows once the writes of earlier terms have committed or failed.
func (r *roster) read(ctx context.Context) ([]coord.Row, error) {
	if !r.enabled() {
		return nil, nil
	}
	return readSettled(ctx, r.table)
}

// readSettled returns a table's rows after a write that changes nothing, which commits after all earlier ones.
func readSettled(ctx context.Context, table rosterTable) ([]coord.Row, error) {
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

func (r *roster) submit(row coord.Row) *rosterWrite {
	w := &rosterWrite{deletes: row.Value == nil, done: make(chan struct{})}
	r.table.Write([]coord.Row{row}, func(err error) {
		w.err = err
		close(w.done)
	})
	return w
}

// store starts to write a group's row, or to delete it if the group is empty. The caller orders the calls for a group.
func (r *roster) store(group string, s *membership.Snapshot) {
	if r == nil || !r.enabled() {
		return
	}
	row := coord.Row{Key: group}
	if len(s.Members) > 0 {
		row.Value = encodeRoster(r.cluster, s)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending[group] = r.submit(row)
}

// settle waits until a group's row is up to date or deleted. It reports false if neither is possible for now.
func (r *roster) settle(ctx context.Context, group string) bool {
	if r == nil {
		return true
	}
	r.mu.Lock()
	w := r.pending[group]
	r.mu.Unlock()
	for retried := false; w != nil; retried = true {
		select {
		case <-w.done:
		case <-ctx.Done():
			return false
		}
		if w.err != nil && retried && w.deletes || ctx.Err() != nil {
			return false
		}
		w = r.conclude(group, w)
	}
	return true
}

// conclude follows the end of a write, and returns the one to wait for instead, or nil.
func (r *roster) conclude(group string, w *rosterWrite) *rosterWrite {
	if w.err != nil && !w.deletes {
		r.warn(group, w.err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch latest := r.pending[group] == w; {
	case latest && w.err == nil:
		delete(r.pending, group)
	case latest:
		r.pending[group] = r.submit(coord.Row{Key: group})
	case w.err == nil:
		return nil
	}
	return r.pending[group]
}

// settleAll settles the writes that no request waits for, such as those after a session timeout.
func (r *roster) settleAll(ctx context.Context) {
	if r == nil {
		return
	}
	r.mu.Lock()
	groups := slices.Collect(maps.Keys(r.pending))
	r.mu.Unlock()
	for _, group := range groups {
		if !r.settle(ctx, group) {
			return
		}
	}
}

func (r *roster) warn(group string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.warned) > time.Minute {
		r.warned = time.Now()
		r.log.Warn("the members of a Kafka group are not stored, so a change of the leader will rebalance it",
			logevent.KafkaMembersNotStored.Attr(), "group", group, "err", err)
	}
}

// awaitRoster returns 0 once a group's row is up to date or deleted, or else the code to refuse a request with.
func (t *term) awaitRoster(group string) int16 {
	if !t.roster.settle(t.ctx, group) {
		return t.unavailable()
	}
	return 0
}

// resume continues the groups of the previous term, before the first request of this one. It returns 0, or the code to
// refuse the request with.
func (t *term) resume() int16 {
	loaded := t.roster.load(t.ctx, func(name string, s membership.Snapshot) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if g := t.open(name); g != nil {
			g.Restore(time.Since(t.began), s)
			t.step(g, func(time.Duration) {}) // starts its timer
		}
	})
	if !loaded {
		return t.unavailable()
	}
	return 0
}

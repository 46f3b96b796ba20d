package kafkatxn

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Description is the committed state of a transactional id.
type Description struct {
	ID, Owner string
	Producer  Producer
	Timeout   time.Duration
	State     State
	// StartedMs is when the transaction began if it is Ongoing, and otherwise 0.
	StartedMs uint64
	// Used is set once a transaction has begun under the id.
	Used bool
}

func (e *idEntry) describe() Description {
	d := Description{ID: e.id, Owner: e.ownerUser, Producer: e.producer, Timeout: e.txnTimeout, State: e.lastOutcome}
	d.Used = e.txnOpen || e.lastEndedTxnNumber > 0
	switch {
	case e.txnOpen:
		d.State, d.StartedMs = Ongoing, e.txnStartOrChangeMs
	case e.closingRanges && e.lastOutcome == CompleteCommit:
		d.State = PrepareCommit
	case e.closingRanges:
		d.State = PrepareAbort
	}
	return d
}

// Describe returns an id's state, and the sorted partitions of its transaction.
func (m *Machine) Describe(id string) (d Description, partitions []Partition, ok bool) {
	e := m.entriesByID[id]
	if e == nil || e.producer == NoProducer {
		return d, nil, false
	}
	return e.describe(), slices.SortedFunc(maps.Keys(e.firstSeqByPartition), comparePartitions), true
}

// List describes the transactional ids for which the function keep returns true, in no particular order. If keep is
// nil, it describes all ids.
func (m *Machine) List(keep func(Description) bool) (list []Description) {
	for _, e := range m.entriesByID {
		if d := e.describe(); e.producer != NoProducer && (keep == nil || keep(d)) {
			list = append(list, d)
		}
	}
	return list
}

// IDsOf returns the sorted transactional ids whose current or previous producer id is in the set.
func (m *Machine) IDsOf(producers map[int64]bool) (ids []string) {
	for _, e := range m.entriesByID {
		if producers[e.producer.ID] || producers[e.previousProducer.ID] {
			ids = append(ids, e.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Writer describes an open transaction that has added a certain partition.
type Writer struct {
	Description
	// First is the lowest sequence that the transaction may have in this partition.
	First uint64
}

// Writers returns the open transactions of every partition that has some, sorted by id.
func (m *Machine) Writers() map[Partition][]Writer {
	writers := map[Partition][]Writer{}
	ongoing := m.List(func(d Description) bool { return d.State == Ongoing })
	slices.SortFunc(ongoing, func(a, b Description) int { return cmp.Compare(a.ID, b.ID) })
	for _, d := range ongoing {
		for p, first := range m.entriesByID[d.ID].firstSeqByPartition {
			writers[p] = append(writers[p], Writer{d, first})
		}
	}
	return writers
}

// Totals counts the transactions that a Machine has decided. Aborted includes TimedOut.
type Totals struct{ Committed, Aborted, TimedOut uint64 }

// Totals returns the counts so far.
func (m *Machine) Totals() Totals { return m.totals }

// IDs returns the number of transactional ids.
func (m *Machine) IDs() int { return len(m.entriesByID) }

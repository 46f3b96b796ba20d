package jobs

import (
	"strconv"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
)

// fakeLedger commits the proposed writes when the test says so.
type fakeLedger struct {
	*ledger.Book
	proposed []*port.Write
}

func (l *fakeLedger) Unwritable() *port.Refusal { return nil }

func (l *fakeLedger) Propose(w *port.Write) *port.Refusal {
	l.proposed = append(l.proposed, w)
	return nil
}

func (l *fakeLedger) commit(t *testing.T) {
	t.Helper()
	for _, w := range l.proposed {
		if err := l.Apply(w.Changes.Bytes(), 0, new(ledger.Effects)); err != nil {
			t.Fatal(err)
		}
		w.Done(nil)
	}
	l.proposed = nil
}

// fixedClock is a time in Unix milliseconds.
type fixedClock uint64

func (c fixedClock) WallMs() uint64               { return uint64(c) }
func (c fixedClock) AgeReferenceMs(uint64) uint64 { return uint64(c) }

func TestSweep_SparesARenewedID(t *testing.T) {
	const nowMs = 1_000_000
	for _, committed := range []bool{false, true} {
		tables, topics := &fakeLedger{Book: ledger.NewBook(nil, nil)}, oneTopic(t)
		topic, _ := topics.Topic(1)
		m := New(Config{Topics: topics, Ledger: tables, Clock: fixedClock(nowMs)})
		store := func(id string, dueMs uint64) {
			w, value := new(rowWrite), idRow{sequence: 1, dueMs: dueMs, windowMs: 1000}.encode()
			w.set(&m.ids.rowLockingTable, idKey(&topic, 0, []byte(id)), value[:])
			w.propose(tables, func(*port.Refusal) {})
		}
		for i := range 3 * sweptRowsPerTurn {
			store(strconv.Itoa(i), nowMs)
		}
		store("abandoned", 1)
		store("renewed", 1)
		tables.commit(t)

		m.Tick(time.Second)
		if len(m.idSweeper.deletionCandidates) != 2 {
			t.Fatal("the sweep's first step has not found the expired ids")
		}
		store("renewed", nowMs)
		if committed {
			tables.commit(t)
		}
		for m.idSweeper.remainingRowCount > 0 {
			m.Tick(time.Second)
		}
		tables.commit(t)
		if _, ok := m.ids.find(idKey(&topic, 0, []byte("renewed"))); !ok || m.ids.Len() != 3*sweptRowsPerTurn+1 {
			t.Errorf("renewal committed: %v; the id is held: %v; %d ids are left", committed, ok, m.ids.Len())
		}
	}
}

// oneTopic returns a registry whose only topic has the id 1.
func oneTopic(t *testing.T) *port.RegistryHolder {
	meta := metadata.NewState()
	if err := meta.Apply(1, 1, &metadata.TopicCreated{Topic: 1, Partitions: 1, Name: "jobs"}); err != nil {
		t.Fatal(err)
	}
	topics := port.NewRegistryHolder(func() (id [16]byte) { return id }, func(uint16) uint64 { return 0 })
	topics.Load(meta)
	return topics
}

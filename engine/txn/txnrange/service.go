package txnrange

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Clock is the time that all loops share. Any goroutine may read it.
type Clock interface {
	// Read returns three times. real is the monotonic time. now is a monotonic time that stands still while nothing can
	// be committed. wallMs is the wall clock in Unix milliseconds.
	Read() (real, now time.Duration, wallMs uint64)
	// AgeReferenceMs returns the time by which to expire data that is retained for keptMs. It is wallMs minus any clock
	// jumps that would expire such data early.
	AgeReferenceMs(wallMs, keptMs uint64) uint64
}

// Service manages a broker's Kafka transactions: the ranges of all journals and, on a leader, the transaction
// coordinator (kafkatxn.Machine).
type Service struct {
	topics          *port.RegistryHolder
	journalOf       port.Placement
	clock           Clock
	logger          *slog.Logger
	rangesByJournal []*journalRanges

	// mu guards machine. It is taken on the delivery loops, so nothing blocks while it is held.
	mu      sync.Mutex
	machine *kafkatxn.Machine // nil until the node leads
	// deadline caches machine.Deadline, so that Tick can read it without mu. It is wal.Never if there is none.
	deadline atomic.Int64
}

// New returns a service without journals.
func New(topics *port.RegistryHolder, place port.Placement, clock Clock, log *slog.Logger) *Service {
	s := &Service{topics: topics, journalOf: place, clock: clock, logger: log}
	s.deadline.Store(int64(wal.Never))
	return s
}

// AddJournal registers the next journal. Add all journals, in order, before their ledgers are recovered.
func (s *Service) AddJournal(l Ledger, partitions PartitionAccess) {
	j := &journalRanges{
		ledger: l, partitionAccess: partitions, topics: s.topics, index: newIndex(), maxRanges: MaxRanges,
	}
	l.Table(rangeTable).Watch(j.onRowChanged)
	s.rangesByJournal = append(s.rangesByJournal, j)
}

// StartFollowing applies the recovered ranges to readers on a node that does not lead. Call it while the loops are
// paused, after recovery and before any read.
func (s *Service) StartFollowing() {
	for _, j := range s.rangesByJournal {
		j.startApplyingRanges()
	}
}

// StartLeading starts the transaction coordinator. Call it while the loops are paused, before consumer groups are
// opened and appends are accepted. It returns an error for each journal whose rows cannot be trusted. If there is any
// such error, the coordinator is not started.
func (s *Service) StartLeading() (errs map[int]error) {
	s.StartFollowing()
	errs = make(map[int]error)
	for i, j := range s.rangesByJournal {
		if j.index.decodeErr != nil {
			errs[i] = j.index.decodeErr
		}
	}
	if len(errs) > 0 {
		return errs
	}
	var open []kafkatxn.Range
	for _, j := range s.rangesByJournal {
		open = append(open, j.becomeLeader()...)
	}
	table := s.rangesByJournal[0].ledger.Table(transactionalIDTable)
	rows := make([]kafkatxn.Row, 0, table.Len())
	for key, value := range table.All() {
		rows = append(rows, kafkatxn.Row{Key: key, Value: value})
	}
	s.withLock(func() {
		var err error
		s.machine, err = kafkatxn.New(machineHost{s}, rows, open)
		if err != nil {
			s.machine, errs[0] = nil, fmt.Errorf("loading the Kafka transactional ids: %w", err)
		}
	})
	return errs
}

// WithMachine runs f with exclusive access to the transaction coordinator. It returns an error instead if this node
// does not lead. Any goroutine may call it.
func (s *Service) WithMachine(f func(*kafkatxn.Machine)) (err error) {
	s.withLock(func() {
		if s.machine == nil {
			err = port.NewRefusal(protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
			return
		}
		f(s.machine)
	})
	return err
}

// withLock runs f under mu, and wakes the loop of journal 0 if f has brought the machine's deadline forward.
func (s *Service) withLock(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	if s.machine == nil {
		return
	}
	at, due := s.machine.Deadline()
	if !due {
		at = wal.Never
	}
	if was := s.deadline.Swap(int64(at)); int64(at) < was {
		s.rangesByJournal[0].ledger.Do(func() {})
	}
}

// OnTrimmed notifies the service that a partition was trimmed, so that its obsolete rows can be deleted. Call it while
// the loops are paused.
func (s *Service) OnTrimmed(topic, partition uint16) {
	s.rangesByJournal[s.journalOf(topic, partition)].onTrimmed(topic, partition)
}

// Tick runs a leader's due work for the journal with the given number. For journal 0 that includes the transaction
// timeouts. It returns when to call it again, or 0 if no call is needed. Call it in the turn of that journal's loop.
func (s *Service) Tick(number int, now time.Duration) time.Duration {
	next := s.rangesByJournal[number].tick(now)
	if number > 0 {
		return next
	}
	if time.Duration(s.deadline.Load()) <= now {
		var timedOut []string
		s.withLock(func() { timedOut = s.machine.Tick() })
		if len(timedOut) > 0 {
			s.logger.Warn("aborting Kafka transactions that have timed out", logevent.KafkaTxTimedOut.Attr(),
				"transactions", len(timedOut), "first", timedOut[0])
		}
	}
	if at := time.Duration(s.deadline.Load()); at != wal.Never && (next == 0 || at < next) {
		return max(at, now, 1)
	}
	return next
}

// Stats counts a broker's Kafka transactions. coord.KafkaTxStats describes the fields.
type Stats struct {
	OldestOpen        time.Duration
	Ranges, MaxRanges int

	IDs                          int
	Committed, Aborted, TimedOut uint64
}

// Stats returns the statistics, which reflect only committed changes. Any goroutine may call it.
func (s *Service) Stats() Stats {
	_, _, wallMs := s.clock.Read()
	st := Stats{MaxRanges: MaxRanges}
	for _, j := range s.rangesByJournal {
		st.Ranges = max(st.Ranges, int(j.index.rangeCount.Load()))
		if ms := j.index.oldestOpenStartMs.Load(); ms != 0 && ms < wallMs {
			st.OldestOpen = max(st.OldestOpen, time.Duration(wallMs-ms)*time.Millisecond)
		}
	}
	s.withLock(func() {
		if s.machine != nil {
			n := s.machine.Totals()
			st.IDs, st.Committed, st.Aborted, st.TimedOut = s.machine.IDs(), n.Committed, n.Aborted, n.TimedOut
		}
	})
	return st
}

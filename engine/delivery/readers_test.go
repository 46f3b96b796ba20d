package delivery

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/delivery/compact"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// The table's partition has tableLast messages, and a trim moves its start to tableCut. Even messages were delayed and
// have keys of their own. Odd ones share a key. An aborted transaction reaches across the cut.
const (
	tableLast, tableCut       = 16, 9
	firstAborted, lastAborted = 7, 10
)

// What a trim leaves of the messages before the cut.
const (
	noTrim      = "no trim"
	toNothing   = "retention"
	toTimers    = "timer parcels"
	toSurvivors = "survivors"
)

// Where the records are, and when the trim commits. In the last two cases it overtakes the reader's first read.
const (
	inTail     = "tail"
	onDisk     = "disk"
	inBoth     = "disk and tail"
	staleRead  = "trim after the store has read"
	missedRead = "trim before the store reads"
)

const (
	noAborts    = "no aborts"
	rowAborts   = "aborts in memory"
	pagedAborts = "aborts on disk"
)

// tableReader is one way to read a partition.
type tableReader struct {
	name string
	// start begins to read everything, and returns a function that ends with the sequences that it has seen.
	start func(*sourceRig) (result func() []wal.Sequence)
	// timers is set if it reads timer parcels. keeps, if set, selects what it returns of the visible messages.
	timers bool
	keeps  func(wal.Sequence) bool
	// excludes names the situations that the broker does not let it meet.
	excludes func(trim string, overtaken bool) bool
}

func isEven(seq wal.Sequence) bool { return seq%2 == 0 }

var tableReaders = []tableReader{
	{name: "group", start: (*sourceRig).group, timers: true},
	{name: "fetch", start: (*sourceRig).fetch},
	{name: "search", start: (*sourceRig).search},
	{name: "ages", start: (*sourceRig).ages},
	{name: "scan", start: (*sourceRig).scan, timers: true, keeps: isEven},
	{
		name: "dead letters", start: (*sourceRig).deadLetters, timers: true,
		// Compaction waits for unfinished messages.
		excludes: func(trim string, overtaken bool) bool { return trim == toSurvivors && overtaken },
	},
	{
		name: "compaction", start: (*sourceRig).compaction,
		keeps: func(seq wal.Sequence) bool { return isEven(seq) || seq == tableLast-1 },
		// A topic with timer parcels cannot be compacted, and a partition has one pass at a time.
		excludes: func(trim string, overtaken bool) bool {
			return trim == toTimers || (trim == toSurvivors && overtaken)
		},
	},
}

func TestReaders_AgreeOnEverySource(t *testing.T) {
	for _, reader := range tableReaders {
		for _, trim := range []string{noTrim, toNothing, toTimers, toSurvivors} {
			for _, place := range []string{inTail, onDisk, inBoth, staleRead, missedRead} {
				overtaken := place == staleRead || place == missedRead
				if (overtaken && trim == noTrim) || (reader.excludes != nil && reader.excludes(trim, overtaken)) {
					continue
				}
				for _, aborts := range []string{noAborts, rowAborts, pagedAborts} {
					t.Run(fmt.Sprintf("%s/%s/%s/%s", reader.name, trim, place, aborts), func(t *testing.T) {
						reader.check(t, trim, place, aborts)
					})
				}
			}
		}
	}
}

// A group with order per key keeps the chunk in which a message waits for its key. It must not deliver from there what
// retention has removed since.
func TestReaders_ATrimOvertakesAKeptChunk(t *testing.T) {
	r := newSourceRig(t, noAborts)
	commit := r.prepareTrim(toTimers)
	r.d.tailBudgetBytes = 0
	r.d.onRoundsWritten(r.journal.number)
	settings := metadata.GroupSettings{Shared: true, Ordered: true}
	r.apply(&metadata.GroupCreated{Group: jobsGroup, Topic: rigTopic, Name: "jobs", Settings: settings})
	r.s.OnGroupCreated(jobsGroup, rigTopic, protocol.StartEarliest)
	r.settle()
	w := r.workers(1, 4)[0]
	r.settle()
	open := w.want(4) // 3 and 5 wait for 1, and lie within the range of a timer parcel
	commit()
	w.credit(w.sub, protocol.CreditSet, tableLast, 1000)
	var got []uint64
	for ; len(open) > 0; open = w.take() {
		for _, m := range open {
			got = append(got, m.Sequence)
			w.ack(&m, 0)
		}
		r.settle()
	}
	slices.Sort(got)
	if want := []uint64{1, 2, 4, 6, 8, 9, 10, 11, 12, 13, 14, 15, 16}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func (reader tableReader) check(t *testing.T, trim, place, aborts string) {
	r := newSourceRig(t, aborts)
	commit := r.prepareTrim(trim)
	switch r.d.tailBudgetBytes = 0; place {
	case inTail:
	case inBoth:
		r.d.onRoundsWritten(r.thirdRound)
	default:
		r.d.onRoundsWritten(r.journal.number)
	}
	overtaken := place == staleRead || place == missedRead
	if !overtaken {
		commit()
	}
	result := reader.start(r)
	if overtaken {
		r.overtake(commit, place == staleRead)
	}
	r.settle()
	got := result()
	slices.Sort(got) // a group gets delayed messages in the order of their due times
	if want := reader.expects(trim, place, aborts != noAborts); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	r.s.Close()
	if r.pool.InUse() != 0 || r.d.diskReads.PrefetchedBytes() != 0 {
		t.Errorf("%d bytes are still in use, and %d count as prefetched", r.pool.InUse(), r.d.diskReads.PrefetchedBytes())
	}
}

func (reader tableReader) expects(trim, place string, aborts bool) (want []wal.Sequence) {
	oddSurvivor := wal.Sequence(tableCut - 2)
	if aborts {
		oddSurvivor = firstAborted - 2
	}
	for seq := wal.Sequence(1); seq <= tableLast; seq++ {
		stored := seq >= tableCut || trim == noTrim || (trim == toTimers && reader.timers && isEven(seq)) ||
			(trim == toSurvivors && reader.name != "scan" && (isEven(seq) || seq == oddSurvivor)) // survivors are all due
		// Only a read reveals a gap within a timer parcel. A rejected message that was read in time is not discarded.
		if reader.name == "dead letters" && trim == toTimers && place == staleRead {
			stored = seq > 1
		}
		aborted := aborts && firstAborted <= seq && seq <= lastAborted
		if stored && !aborted && (reader.keeps == nil || reader.keeps(seq)) {
			want = append(want, seq)
		}
	}
	return want
}

// sourceRig has the table's partition.
type sourceRig struct {
	*rig
	p          *partition
	aborted    *abortedRange
	thirdRound wal.RoundNumber
}

func newSourceRig(t *testing.T, aborts string) *sourceRig {
	r := &sourceRig{rig: newRig(t, 1, func(c *Config) {
		c.Journals, c.UsesTestLimits = parcelJournal{c.Journals.(*fakeJournal), c.Store.(*fakeStore)}, true
	})}
	paged := &pagedRange{abortedRange: abortedRange{first: firstAborted, last: lastAborted}, loop: r.d}
	r.p, r.aborted = r.d.ensurePartition(rigTopic, 0), &paged.abortedRange
	r.p.Transactions = map[string]logread.Transactions{rowAborts: r.aborted, pagedAborts: paged}[aborts]
	for seq := wal.Sequence(1); seq <= tableLast; seq++ {
		rec := wal.Record{Sequence: seq, TimestampMs: r.wallMs, Key: []byte("odd"), Value: []byte("v")}
		if isEven(seq) {
			rec.Key, rec.DelayMs = fmt.Append(nil, seq), 1
		}
		r.store.records[0] = append(r.store.records[0], rec)
		if seq%4 == 0 {
			r.round(wal.TestRun{Stream: r.p.Stream, Records: r.store.records[0][seq-4:]})
			r.advanceTime(noMemoryRetryDelay)
		}
		if seq == 3*4 {
			r.thirdRound = r.journal.number
		}
	}
	return r
}

// settle gives every reader enough turns for one read per message, several times over.
func (r *sourceRig) settle() {
	for range 6 * tableLast {
		r.advanceTime(noMemoryRetryDelay)
		r.commit()
		r.completeReads()
	}
}

// prepareTrim writes the parcels of a trim, and returns what commits it.
func (r *sourceRig) prepareTrim(trim string) (commit func()) {
	switch trim {
	case noTrim:
		return func() {}
	case toSurvivors:
		r.startPass(tableCut - 1)
		r.settle()
		return r.commitPass
	case toTimers:
		r.s.PreserveDelayedBeforeTrim(&wal.Expiry{
			Topic: rigTopic, Found: []wal.Beginning{{First: tableCut}},
			Delayed: []wal.DelayedRange{{First: 1, Next: tableCut}},
		}, func([]wal.Beginning) {})
		r.settle()
	}
	return func() {
		if r.p.compactionState != nil {
			r.p.compactionState.DropAllParcels()
		}
		r.trim(tableCut)
	}
}

// trim also forgets the aborted ranges before first, as the broker does.
func (r *sourceRig) trim(first wal.Sequence) {
	r.store.oldest, r.aborted.first = first, first
	r.s.SetFirstSequence(rigTopic, 0, first)
}

// startPass begins to compact the messages up to last.
func (r *sourceRig) startPass(last wal.Sequence) {
	r.s.groups[rigGroup].temporary = true // so that the pass does not wait for it
	r.EnsureTopic(port.CompactedTopic, 1, func(id uint16, _ error) { r.s.Compaction().UseParcelTopic(id) })
	policy := compact.Policy{NowMs: r.wallMs, OverdueBeforeMs: r.wallMs, TooNewAfterMs: r.store.records[0][last-1].TimestampMs}
	r.s.Compaction().EnsurePartitions(rigTopic)[0].QueuePassIfDue(policy, func() {})
}

func (r *sourceRig) commitPass() {
	first := r.p.compactionState.BeginTrim()
	if first == 0 {
		r.t.Fatal("the pass has not finished")
	}
	r.trim(first)
	r.p.compactionState.EndPass(nil)
	r.s.groups[rigGroup].temporary = false
}

// overtake commits a trim while the first reads are in flight.
func (r *sourceRig) overtake(commit func(), stale bool) {
	for turns := 0; len(r.store.reads) == 0; turns++ {
		r.advanceTime(noMemoryRetryDelay)
		if turns == tableLast {
			r.t.Fatal("nothing is read from disk")
		}
		r.commit()
	}
	if !stale {
		commit()
		return
	}
	reads := r.store.reads
	r.store.reads = nil
	for _, req := range reads {
		r.serve(req)
		req.Done(req) // which queues it for the next turn
	}
	commit()
}

func (r *sourceRig) group() func() []wal.Sequence {
	c, _ := r.subscribe(rigGroup, true, nil)
	return func() (got []wal.Sequence) {
		for _, m := range c.take() {
			got = append(got, wal.Sequence(m.Sequence))
		}
		return got
	}
}

func (r *sourceRig) deadLetters() func() []wal.Sequence {
	c, _ := r.subscribe(rigGroup, true, nil)
	r.settle()
	for _, m := range c.take() {
		c.nack(&m, protocol.NackReject)
	}
	return func() (got []wal.Sequence) {
		for _, rec := range r.store.letters[r.meta.TopicByName(r.s.groups[rigGroup].deadLetters.Topic()).ID] {
			var e deadletter.Envelope
			_, err := e.Decode(rec.Value)
			if err != nil || !slices.Equal(rec.Key, r.store.records[0][e.Sequence-1].Key) {
				r.t.Errorf("the dead letter of message %d has key %q: %v", e.Sequence, rec.Key, err)
			}
			got = append(got, wal.Sequence(e.Sequence))
		}
		return got
	}
}

func (r *sourceRig) search() func() []wal.Sequence {
	var got []wal.Sequence
	r.d.searcher.Start(&logread.Search{
		Partition: &r.p.Partition, To: tableLast, BytesLeft: queryBudgetBytes, Done: r.succeeds(),
		Visit: func(_ *wal.Record, seq wal.Sequence, _ *batch.Message) bool { got = append(got, seq); return true },
	})
	return func() []wal.Sequence { return got }
}

func (r *sourceRig) scan() func() []wal.Sequence {
	var got []wal.Sequence
	s, done := &logread.DelayedScan{Partition: &r.p.Partition, NextSeq: 1, LastSeq: tableLast}, r.succeeds()
	s.Visit = func(rec *wal.Record) bool { got = append(got, rec.Sequence); return true }
	s.Done = func(err error) {
		if errors.Is(err, wal.ErrNoMemory) {
			r.d.delayedScanner.Start(s)
		} else {
			done(err)
		}
	}
	r.d.delayedScanner.Start(s)
	return func() []wal.Sequence { return got }
}

// succeeds returns a function that has to be called once, without an error.
func (r *sourceRig) succeeds() func(error) {
	var results []error
	r.t.Cleanup(func() {
		if !slices.Equal(results, []error{nil}) {
			r.t.Errorf("the reader ended with %v", results)
		}
	})
	return func(err error) { results = append(results, err) }
}

func (r *sourceRig) compaction() func() []wal.Sequence {
	r.startPass(tableLast)
	return func() []wal.Sequence {
		r.startPass(tableLast) // in case the trim has abandoned the first one
		r.settle()
		r.commitPass()
		result := r.fetch()
		r.settle()
		return result()
	}
}

func (r *sourceRig) fetch() func() []wal.Sequence {
	f := &fetchLoop{r: r, done: r.succeeds()}
	f.from(1)
	return func() []wal.Sequence { return f.got }
}

// fetchLoop is a logread.Sink that fetches up to the end of the partition.
type fetchLoop struct {
	logread.Sink
	r    *sourceRig
	got  []wal.Sequence
	done func(error)
}

func (f *fetchLoop) from(seq uint64) {
	if seq > tableLast {
		f.done(nil)
		return
	}
	f.r.d.Do(func() {
		m := &protocol.Fetch{Position: seq, MaxBytes: wal.MaxReadBytes}
		f.r.d.fetcher.Start(f, 0, m, &f.r.p.Partition, nil, f.r.d.monotonicNow)
	})
}

func (f *fetchLoop) Send(_ wal.StreamID, records []byte, owner interface{ Release() }) {
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		f.got = append(f.got, rec.Sequence)
	}
	owner.Release()
}

func (f *fetchLoop) Finish(_ uint64, result logread.Result)           { f.from(result.Next) }
func (f *fetchLoop) Fail(_ uint64, code protocol.ErrorCode, _ string) { f.done(code) }
func (f *fetchLoop) SendsFiles() bool                                 { return false }
func (f *fetchLoop) Congested() bool                                  { return false }
func (f *fetchLoop) ReadsUncommitted() bool                           { return false }

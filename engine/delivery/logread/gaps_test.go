package logread

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// openAndAborted has a transaction that is open from a sequence on, and aborted ones of single messages.
type openAndAborted struct {
	open    wal.Sequence
	aborted []wal.Sequence
}

func (x *openAndAborted) AbortsLoaded(wal.Sequence) bool          { return true }
func (x *openAndAborted) LoadAborts(wal.Sequence, func(error))    { panic("all ranges are loaded") }
func (x *openAndAborted) AnyControl(_, _ wal.Sequence) bool       { return false }
func (x *openAndAborted) FirstOpenSequence() wal.Sequence         { return x.open }
func (x *openAndAborted) Aborted(_ uint64, seq wal.Sequence) bool { return x.AnyAborted(seq, seq) }

func (x *openAndAborted) AnyAborted(first, last wal.Sequence) bool {
	return slices.ContainsFunc(x.aborted, func(seq wal.Sequence) bool { return first <= seq && seq <= last })
}

// collector is a connection that notes what a FETCH gets.
type collector struct {
	Sink
	uncommitted bool
	got         []wal.Sequence
	result      *Result
}

func (c *collector) SendsFiles() bool               { return false }
func (c *collector) Congested() bool                { return false }
func (c *collector) ReadsUncommitted() bool         { return c.uncommitted }
func (c *collector) Finish(_ uint64, result Result) { c.result = &result }

func (c *collector) Send(_ wal.StreamID, records []byte, owner interface{ Release() }) {
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		c.got = append(c.got, rec.Sequence)
	}
	owner.Release()
}

func TestFetcher_HidesAbortedRecordsAndStopsAtTheStableEnd(t *testing.T) {
	run := wal.TestRun{Stream: wal.StreamID{Kind: wal.Messages, Topic: 1}}
	for seq := range wal.Sequence(9) {
		run.Records = append(run.Records, wal.Record{Sequence: seq + 1, Value: []byte("v")})
	}
	round := wal.NewTestRound(ring.NewPool(1<<30), 1, 1, run)
	defer round.Release()
	var tail Tail
	defer tail.Close()
	txns := &openAndAborted{open: 8, aborted: []wal.Sequence{3, 4, 7}}
	p := &Partition{Transactions: txns}
	tail.Add(p, round, &round.Entries[0], 0)

	x := Fetcher{Store: NewStore(nil, nil)}
	for _, c := range []struct {
		name              string
		from              uint64
		gaps, uncommitted bool
		want              []wal.Sequence
		start, next, last uint64
	}{
		{"with gaps", 1, true, false, []wal.Sequence{1, 2, 5, 6}, 1, 8, 7},
		{"up to the first gap", 1, false, false, []wal.Sequence{1, 2}, 1, 3, 7},
		{"from a gap", 3, false, false, []wal.Sequence{5, 6}, 5, 7, 7},
		{"only a gap", 7, true, false, nil, 8, 8, 7},
		{"at the stable end", 8, true, false, nil, 8, 8, 7},
		{"uncommitted", 6, false, true, []wal.Sequence{6, 7, 8, 9}, 6, 10, 9},
	} {
		conn := &collector{uncommitted: c.uncommitted}
		x.Start(conn, 0, &protocol.Fetch{Position: c.from, MaxBytes: 1 << 20, Gaps: c.gaps}, p, nil, 0)
		x.ServeDue(1, 0)
		r := conn.result
		if !slices.Equal(conn.got, c.want) || r.Start != c.start || r.Next != c.next || r.Last != c.last || r.Oldest != 1 {
			t.Errorf("%s: got %v and %+v", c.name, conn.got, *r)
		}
	}

	waiting := new(collector)
	x.Start(waiting, 0, &protocol.Fetch{Start: protocol.FetchFromEnd, MaxBytes: 1 << 20}, p, nil, 100)
	x.ServeDue(1, 0)
	txns.open = 0
	x.WakeAfterCommit(p)
	x.ServeDue(2, 0)
	if !slices.Equal(waiting.got, []wal.Sequence{8, 9}) {
		t.Errorf("after the commit, a waiting fetch got %v", waiting.got)
	}
}

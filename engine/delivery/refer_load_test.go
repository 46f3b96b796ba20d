package delivery

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

func TestLoadMeter_CountsOnlyTheTrafficOfOthers(t *testing.T) {
	const limit = 1000
	var m loadMeter
	now, first, second := time.Minute, new(consumer), new(consumer)
	want := func(when string, forFirst, forSecond bool) {
		t.Helper()
		if a, b := m.otherTrafficReaches(now, first, limit), m.otherTrafficReaches(now, second, limit); a != forFirst || b != forSecond {
			t.Errorf("%s: busy for the first consumer: %t, for the second: %t", when, a, b)
		}
	}
	rd := &groupReader{owner: first}
	m.add(now, 50*limit)
	m.attributeToBacklog(rd, 50*limit)
	want("the first reads a backlog", false, true)
	rd.owner = nil
	want("it has gone", false, false)
	m.add(now, limit-1)
	want("publishes below the limit", false, false)
	m.add(now, 1)
	want("publishes at the limit", true, true)
	now += time.Second
	m.add(now, 1)
	want("a second later", true, true)
	now += time.Second
	want("two seconds later", false, false)
}

func TestRoundLoad_LeavesOutThePaddingOfAcknowledgements(t *testing.T) {
	pool, records := ring.NewPool(1<<30), []wal.Record{{Sequence: 1, LeaderEpoch: 1, Value: make([]byte, 10)}}
	for stream, want := range map[wal.StreamID]int{
		{Kind: wal.Ledger}:             wal.RecordSize(0, 10),
		{Kind: wal.Messages, Topic: 1}: 4096,
	} {
		r := wal.NewTestRound(pool, 1, 1, wal.TestRun{Stream: stream, Records: records})
		if got := roundTrafficBytes(r); got != want {
			t.Errorf("%v: %d bytes, want %d", stream, got, want)
		}
		r.Release()
	}
}

package shard

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/wal"
)

// A catch-up sends what the segments hold. On a full disk, recovery leaves some rounds only in the journal, so there is
// no cut until they are written back.
func TestCut_WaitsForWhatRecoveryCouldNotWrite(t *testing.T) {
	last := replica.Point{Epoch: 2, Index: 40}
	log, err := replica.NewLog(1, []replica.NodeID{1, 2, 3}, last, nil)
	if err != nil {
		t.Fatal(err)
	}
	s := bareShard(new(time.Duration))
	r := &replication{shard: s, self: 1, peerIDs: []replica.NodeID{2, 3}, log: log, history: newHistory(s, 0)}
	for _, tt := range []struct {
		name               string
		unwritten, written wal.RoundNumber
		ok                 bool
	}{
		{"all was written", 0, 0, true},
		{"nothing has been written since", 17, 0, false},
		{"a part has been written since", 17, 16, false},
		{"all has been written since", 17, 17, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s.lastUnwrittenRecoveredRound = tt.unwritten
			s.storeLoop.lastWrittenBackRound.Store(uint64(tt.written))
			if c := r.pinCut(0); (c.Point.Index != 0) != tt.ok || (tt.ok && c.Point != last) {
				t.Errorf("the cut is %+v", c)
			}
		})
	}
}

// A topic's files may be gone while a follower still needs rounds from before the deletion. Either the leader has
// crashed and restarted with an older commit index, or the topic was deleted during the follower's transfer.
func TestCut_ListsDroppedPartitionsWithRecordsInLaterRounds(t *testing.T) {
	const kept, dropped = 3, 4
	log, err := replica.NewLog(1, []replica.NodeID{1, 2, 3}, replica.Point{Epoch: 2, Index: 38}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Lead(3); err != nil {
		t.Fatal(err)
	}
	s := bareShard(new(time.Duration))
	r := &replication{shard: s, self: 1, peerIDs: []replica.NodeID{2, 3}, log: log, history: newHistory(s, 0)}
	r.history.startIndex = 39
	entry := func(topic, partition uint16, first wal.Sequence) wal.Entry {
		return wal.Entry{Stream: wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}, First: first, Count: 5}
	}
	for _, entries := range [][]wal.Entry{
		{entry(kept, 0, 11), entry(dropped, 0, 21)},
		{entry(kept, 1, 31), entry(dropped, 0, 26), entry(dropped, 2, 41)},
	} {
		if _, err := log.Seal(); err != nil {
			t.Fatal(err)
		}
		r.history.stored.Push(historyRound{round: &wal.Round{Entries: entries}})
	}
	if c := r.pinCut(39); c.Point.Index == 0 || len(c.DeletedPartitionStarts) > 0 {
		t.Errorf("before anything is deleted the cut is %+v", c)
	}
	s.partitions.topicsWithoutFiles.add(dropped)
	want := func(topic, partition uint16, next uint64) peerwire.Position {
		return peerwire.Position{Stream: peerwire.Stream{Kind: uint8(wal.Messages), Topic: topic, Partition: partition}, Next: next}
	}
	for _, tt := range []struct {
		at   replica.Index
		want []peerwire.Position
	}{
		{38, []peerwire.Position{want(dropped, 0, 21), want(dropped, 2, 41)}},
		{39, []peerwire.Position{want(dropped, 0, 26), want(dropped, 2, 41)}},
		{40, nil},
	} {
		if c := r.pinCut(tt.at); c.Point.Index == 0 || !slices.Equal(c.DeletedPartitionStarts, tt.want) {
			t.Errorf("the cut at %d is %+v", tt.at, c)
		}
	}
	r.topicDropRoundIndex = 41
	if c := r.pinCut(39); c.Point.Index != 0 {
		t.Error("there is a cut while the round that is gathering may have records of the deleted topic")
	}
}

package logread

import (
	"testing"
	"time"
	"unsafe"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

func TestFetcher_WaitingFetchesLeaveRoomForReadsAndQuietConnections(t *testing.T) {
	x := Fetcher{Store: NewStore(func(*wal.ReadRequest) {}, nil), MaxWaiting: 10_000}
	start := func(conn *refusals, p *Partition) (accepted bool) {
		before := len(conn.codes)
		x.Start(conn, 0, &protocol.Fetch{Position: 1, WaitMs: 1000}, p, nil, time.Minute)
		return len(conn.codes) == before
	}
	idle := new(Partition)
	for i := range x.MaxWaiting {
		if !start(new(refusals), idle) {
			t.Fatalf("consumer %d of one partition was refused", i)
		}
	}
	greedy := new(refusals)
	for i := range reservedFetches + 1 {
		if accepted := start(greedy, new(Partition)); accepted != (i < reservedFetches) {
			t.Fatalf("waiting fetch %d of one connection beyond the limit: accepted is %v", i, accepted)
		}
	}
	if !start(greedy, &Partition{First: 1, Last: 9}) {
		t.Error("a fetch of stored messages was refused")
	}

	x.FailAll(protocol.CodeReadOnlyDegraded, "")
	a := x.admission
	if a.countByClass != [fetchClassCount]int{} || len(a.connections) != 0 || idle.fetches != (fetchList{}) {
		t.Errorf("after all have ended, %v are counted for %d connections", a.countByClass, len(a.connections))
	}
}

func TestWaitingFetchBytes_CoversAFetch(t *testing.T) {
	// The rest is for its entries in maps and queues.
	if size := unsafe.Sizeof(readingFetch{}); size > waitingFetchBytes-128 {
		t.Errorf("a fetch has %d bytes", size)
	}
}

package logread

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// refusals is a connection that expects only errors.
type refusals struct {
	Sink
	codes []protocol.ErrorCode
}

func (c *refusals) SendsFiles() bool       { return false }
func (c *refusals) Congested() bool        { return false }
func (c *refusals) ReadsUncommitted() bool { return false }

func (c *refusals) Fail(_ uint64, code protocol.ErrorCode, _ string) { c.codes = append(c.codes, code) }

// Responses are ordered, so a FETCH that a deposed leader left unanswered would block its connection.
func TestFetcher_RefuseAnswersEveryFetchOnce(t *testing.T) {
	var reads []*wal.ReadRequest
	x := Fetcher{Store: NewStore(func(r *wal.ReadRequest) { reads = append(reads, r) }, nil)}
	conn, onDisk, empty := new(refusals), &Partition{First: 1, Last: 9}, new(Partition)
	for req, p := range []*Partition{onDisk, empty, empty} {
		x.Start(conn, uint64(req), &protocol.Fetch{Position: 1}, p, nil, time.Minute)
	}
	x.ServeDue(1, 0)
	x.FailAll(protocol.CodeReadOnlyDegraded, "")
	x.FailAll(protocol.CodeReadOnlyDegraded, "")
	if len(reads) != 1 || !x.Store.IsInFlight(reads[0]) {
		t.Fatalf("%d reads", len(reads))
	}
	x.Store.FinishRead(reads[0])
	want := []protocol.ErrorCode{protocol.CodeBackpressure, protocol.CodeReadOnlyDegraded, protocol.CodeReadOnlyDegraded}
	if !slices.Equal(conn.codes, want) || x.OpenCount() != 0 || x.NextDueAt() != 0 {
		t.Errorf("responses %v, %d still open", conn.codes, x.OpenCount())
	}
}

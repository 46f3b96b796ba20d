package delivery

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// queryBudgetBytes is how many bytes one QUERY reads or decompresses before it responds with a position to continue
// from.
const queryBudgetBytes = 64 << 20

// countingSearcher is a loop's state for QUERY and TRACE.
type countingSearcher struct {
	logread.Searcher
	queryCount, traceCount, scannedMessageCount atomic.Uint64
}

// SearchStats counts QUERY and TRACE requests and their work. port.SearchStats documents the fields.
type SearchStats struct{ Queries, Traces, ScannedMessages, ExaminedBytes uint64 }

// SearchStats returns the loop's counters. Any goroutine may call it.
func (d *Loop) SearchStats() SearchStats {
	x := &d.searcher
	return SearchStats{x.queryCount.Load(), x.traceCount.Load(), x.scannedMessageCount.Load(), x.ExaminedBytes.Load()}
}

// query is a QUERY in progress.
type query struct {
	loop    *Loop
	request port.Request
	protocol.Query
	search      logread.Search
	audience    logread.Audience
	resultFlags uint16
	// matchedRecords holds the matchCount messages found so far.
	matchedRecords []byte
	matchCount     int
}

// onQuery starts a QUERY. payload is borrowed.
func (d *Loop) onQuery(r *port.Request, payload []byte) error {
	q := &query{loop: d, request: *r}
	if err := q.Decode(bytes.Clone(payload)); err != nil {
		return err
	}
	p := q.partitionOrRefuse()
	if p == nil {
		return nil
	}
	d.searcher.queryCount.Add(1)
	q.audience.LetterGrants = letterGrantsOf(r.Client, d.topics, p.topic)
	if q.Limit == 0 || q.Limit > protocol.MaxQueryMessages {
		q.Limit = protocol.MaxQueryMessages
	}
	q.search = logread.Search{
		Partition: &p.Partition, From: wal.Sequence(q.From), To: p.StableEnd(), SinceMs: q.SinceMs, UntilMs: q.UntilMs,
		BytesLeft: queryBudgetBytes, Visit: q.collectIfMatches, Done: q.respond,
	}
	if q.To != 0 {
		q.search.To = min(q.search.To, wal.Sequence(q.To))
	}
	if d.parcelsMayHaveMessages(p, wal.Sequence(max(q.From, 1)), q.SinceMs) {
		q.resultFlags |= protocol.QueryFlagTimerStore
	}
	if t, _ := d.topics.Topic(p.topic); t.Index {
		q.resultFlags |= protocol.QueryFlagIndexed
		q.search.KeyLookup = (&wal.KeyLookup{Hash: wal.HashKey(q.Term)})
		if q.By == protocol.QueryByID {
			q.search.KeyLookup.Hash = wal.HashID(q.Term)
		}
	}
	d.searcher.Start(&q.search)
	return nil
}

// partitionOrRefuse returns the partition to search, or responds with an error and returns nil.
func (q *query) partitionOrRefuse() *partition {
	d, r := q.loop, &q.request
	if r.Client.Outstanding() > port.OutboundPause {
		d.respondErr(r.Client, r.Req, r.Op, protocol.CodeBackpressure,
			"the connection has unread data; read it before the next QUERY")
		return nil
	}
	if st := &d.service.state; st.IsFollower || st.FrozenReason != "" {
		q.resultFlags |= protocol.QueryFlagStale
	}
	p, refusal := d.readablePartition(r.Client, q.TopicID, q.Incarnation, q.Partition, protocol.NodeIsolated)
	d.sendRefusalIfAny(r, refusal)
	return p
}

// collectIfMatches adds a message to the result if it matches, and reports whether the search should continue. It
// compares the full key or id, because the index has only hashes.
func (q *query) collectIfMatches(rec *wal.Record, seq wal.Sequence, m *batch.Message) bool {
	property := m.Key
	if q.By == protocol.QueryByID {
		property = m.Headers.Get(batch.IDHeader)
	}
	if !bytes.Equal(property, q.Term) || q.audience.Excludes(rec) {
		return true
	}
	if q.matchCount == int(q.Limit) {
		return false
	}
	one := *rec
	// A message from a batch is returned as an uncompressed batch of one.
	if rec.Flags&wal.FlagBatch != 0 {
		var b batch.Builder
		b.Add(m)
		one.Sequence, one.Value = seq, b.Finish(nil, batch.None)
		if one.ProducerSeq != 0 {
			one.ProducerSeq += uint64(seq - rec.Sequence)
		}
	}
	at, size := len(q.matchedRecords), wal.RecordSize(len(one.Key), len(one.Value))
	if at > 0 && at+size > protocol.MaxQueryBytes {
		return false
	}
	q.matchedRecords = slices.Grow(q.matchedRecords, size)[:at+size]
	wal.PutRecord(q.matchedRecords[at:], &one)
	q.matchCount++
	return true
}

// respond ends the query. The node or the topic may have changed meanwhile, so the request is checked again.
func (q *query) respond(err error) {
	d, r, s := q.loop, &q.request, &q.search
	d.searcher.scannedMessageCount.Add(s.ScannedCount)
	if errors.Is(err, wal.ErrNoMemory) {
		d.freeMemory()
	}
	if err != nil {
		code, text := searchRefusal(err, d.service.cfg.Replica)
		d.respondErr(r.Client, r.Req, r.Op, code, text)
		return
	}
	if q.partitionOrRefuse() == nil {
		return
	}
	if q.matchCount > 0 {
		m := protocol.Records{TopicID: q.TopicID, Partition: q.Partition}
		d.responseBuffer = m.AppendHeader(d.responseBuffer[:0], len(q.matchedRecords))
		r.Client.PushValue(d.responseBuffer, q.matchedRecords, noopBufferOwner{})
	}
	result := protocol.QueryResult{
		Flags: q.resultFlags, Next: uint64(s.From), To: uint64(s.To), Scanned: s.ScannedCount,
	}
	d.responseBuffer = result.AppendOK(d.responseBuffer[:0])
	r.Client.Complete(r.Req, d.responseBuffer)
	d.flushLater(r.Client)
}

// noopBufferOwner is the owner of a buffer on the Go heap. Its Release does nothing, because the garbage collector
// frees the buffer.
type noopBufferOwner struct{}

func (noopBufferOwner) Release() {}

// searchRefusal returns the response to a request whose search has failed.
func searchRefusal(err error, node *Replica) (protocol.ErrorCode, string) {
	switch {
	case errors.Is(err, logread.ErrTopicGone):
		return protocol.CodeUnknownTopic, err.Error()
	case errors.Is(err, logread.ErrSearchEnded):
		return protocol.CodeReadOnlyDegraded, err.Error()
	case errors.Is(err, logread.ErrSearchBusy), errors.Is(err, wal.ErrNoMemory):
		return protocol.CodeBackpressure, "the broker is too busy to search; retry later"
	}
	return node.readRefusal(err)
}

package kafka

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// unsentNoteInterval is how often a Fetch that holds records reports that, since it may outlast a measurement.
	unsentNoteInterval = 200 * time.Millisecond
	// maxStallGap is how soon a consumer must fetch again for a stall to continue. A longer pause is its own doing.
	maxStallGap = 500 * time.Millisecond
)

// sendTimer measures how long the records of a Fetch or ShareFetch wait for their response to be written.
type sendTimer struct {
	response sendwait.Response
	// isFetching is set while reads are for the current Fetch, and not ahead of the next one.
	isFetching          bool
	minBytes, maxWaitMs int32 // of the Fetch; 0 for a ShareFetch, which waits for neither
	// stalledSince is when a quota or a lack of memory began to keep the consumer from reading, or zero. A stall can
	// last for several requests.
	stalledSince time.Time
	stalledUntil time.Time // the end of the stall's latest Fetch
	stallReason  sendwait.Reason
	// notedWait is the wait that was last reported as unsent.
	notedWait time.Duration
}

func (t *sendTimer) beginFetch(minBytes, maxWaitMs int32) {
	t.reset()
	t.isFetching, t.minBytes, t.maxWaitMs = true, minBytes, maxWaitMs
	if !t.stalledSince.IsZero() && time.Since(t.stalledUntil) > maxStallGap {
		t.stalledSince = time.Time{}
	}
}

func (t *sendTimer) reset() {
	t.response.Reset()
	t.isFetching, t.minBytes, t.maxWaitMs, t.notedWait = false, 0, 0, 0
}

// noteRead adds the records of p's read, from the sequence from on, which have just entered the response. A backlog
// is left out unless the broker has made it wait.
func (t *sendTimer) noteRead(p *partitionFetch, from uint64, hasWaited bool) {
	r := &p.read
	if !t.isFetching || r.From <= from || (len(r.Records) == 0 && r.File == nil) {
		return
	}
	switch {
	case t.stalledSince.IsZero():
		if p.atEnd || hasWaited {
			t.response.Add(r.Topic.Name, uint32(r.From-from), time.Now())
		}
	case r.File != nil: // these are too old to have arrived during the stall
		t.response.Add(r.Topic.Name, uint32(r.From-from), t.stalledSince)
	default:
		t.addStalledRecords(p)
	}
}

// addStalledRecords adds records that a stall has kept unread: since it began, or since they were stored.
func (t *sendTimer) addStalledRecords(p *partitionFetch) {
	now := time.Now()
	stalledFor := now.Sub(t.stalledSince)
	for stored, count := range record.StoredTimes(p.read.Records, p.read.From) {
		age := max(now.Sub(stored), 0)
		t.response.Add(p.read.Topic.Name, uint32(count), now.Add(-min(age, stalledFor)))
	}
}

// noteAttempt is called after each attempt to read, with what has kept it from reading everything.
func (t *sendTimer) noteAttempt(throttled, lacksMemory bool) {
	if !t.stalledSince.IsZero() {
		t.response.Blame(t.stallReason)
	}
	if !throttled && !lacksMemory {
		t.stalledSince = time.Time{}
		return
	}
	if t.stalledSince.IsZero() {
		t.stalledSince = time.Now()
	}
	t.stallReason = sendwait.Memory
	if throttled {
		t.stallReason = sendwait.Quota
	}
}

// noteWait is called after each wait. A Fetch that has records waits only for its minimum size.
func (t *sendTimer) noteWait(c *conn) {
	t.response.Blame(sendwait.Batching)
	if waited := t.response.Waited(); waited-t.notedWait >= unsentNoteInterval && c.s.opts.SendWaits.Active() {
		t.notedWait = waited
		t.response.RecordUnsent(c.s.opts.SendWaits, t.consumer(c))
	}
}

// endReads is called when the Fetch has all its records.
func (t *sendTimer) endReads(hasWaited bool) {
	t.isFetching = false
	if !t.stalledSince.IsZero() {
		t.stalledUntil = time.Now()
	}
	if hasWaited && t.minBytes > 1 {
		t.response.Blame(sendwait.Batching)
	}
}

// noteWritten is called once a response is written, or its write has failed. It may run beside a read-ahead.
func (t *sendTimer) noteWritten(table *sendwait.Table) {
	if table.Active() {
		t.response.Blame(sendwait.Connection)
	}
}

// finish records the response that was written.
func (t *sendTimer) finish(c *conn) {
	if table := c.s.opts.SendWaits; table.Active() && t.response.Waited() > 0 {
		t.response.Record(table, t.consumer(c))
	}
	t.reset()
}

func (t *sendTimer) consumer(c *conn) sendwait.Consumer {
	who := sendwait.Consumer{User: c.Session.User(), Client: protocol.CleanClientName(c.ClientID)}
	if t.minBytes > 1 {
		who.Setting = fmt.Sprintf("fetch.min.bytes=%d and fetch.max.wait.ms=%d (librdkafka's fetch.wait.max.ms)",
			t.minBytes, t.maxWaitMs)
	}
	return who
}

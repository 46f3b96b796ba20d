package delivery

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// readPause is how long a reader waits after a read that failed for want of memory, readFault after another
	// failure.
	readPause = 20 * time.Millisecond
	readFault = time.Second
	// retryFault is how long one message waits that can't be read for another attempt.
	retryFault = 30 * time.Second
)

// reader brings one partition to one group.
type reader struct {
	cur   *ledger.Cursor
	loop  *Loop
	part  *partition
	group *groupDelivery
	place int // in part.readers
	// letters are its messages on their way to the dead-letter topic, until they are stored there; nil if there are
	// none.
	letters map[ledger.Sequence]*deadLetter

	// The owner, while it is connected.
	con      *consumer
	epoch    uint64 // ownership epoch
	at       int    // place in con.readers
	draining bool   // being revoked: nothing new is delivered

	suspected bool            // in the suspects of its pool or owner
	oversize  atomic.Bool     // its next suspect is merely large; see setAside
	shortSeq  ledger.Sequence // the message that credit was last too small for

	listed     bool // in con.ready, between prev and next
	prev, next *reader
	short      int    // its place in con.short + 1, 0 = not there
	need       uint64 // the credit in bytes that its next message takes
	shortSince uint64 // consumer.shorts when credit was too small for that first; 0: it was not
	awaited    bool   // its next message comes from the disk, as far as is known

	it    logread.Prefetcher
	files fileBacklog
	// referral is nil unless its backlog was ever referred to a follower.
	referral *referral
	paused   bool // in Loop.stalled: no read for a while
	// blocked is when to look again, in real time, at its spans or at a message that there is no room to defer; 0, or
	// over: no need.
	blocked  time.Duration
	firing   *scan // see fireInOrder
	expiring bool  // in delays.expiring
	// needed is what retention was last told. Whatever is unfinished before it is a delayed message, even if it has
	// become due since.
	needed wal.Sequence
	// fault tells why the last read failed, as consumers are told; empty if it didn't. told: the streaming one was.
	fault string
	told  bool

	// reported was named in a pushed 0x4005 when the credit had the epoch reportedAt.
	reported   wal.Sequence
	reportedAt uint64
	sample     sample
	// warned is when the log last said, in real time, that too many of its messages are delayed; 0 = never.
	warned time.Duration
	watch  stallWatch
	// inherited is the last message that an earlier leader can have delivered.
	inherited ledger.Sequence
}

// sample is a delivery whose way from PUB to ACK is measured; one at a time per reader.
type sample struct {
	seq   ledger.Sequence
	since uint64 // the record's timestamp in Unix milliseconds
}

func sequence(s wal.Sequence) ledger.Sequence { return ledger.Sequence(s) }

// seek sets hit to the record of seq, or starts to read it; see logread.Prefetcher.Seek.
func (rd *reader) seek(seq ledger.Sequence, hit *logread.Hit) (logread.Kind, wal.Sequence) {
	kind, next := rd.it.Seek(wal.Sequence(seq), hit)
	if kind == logread.Pending && !rd.paused {
		rd.it.Load(wal.Sequence(seq), seq != rd.cur.Next())
	}
	return kind, next
}

// dropCold releases what a reader has read from disk, and cancels its read.
func (rd *reader) dropCold() {
	rd.it.Close()
	rd.files.resumeAt = 0
}

// Loaded implements logread.Receiver.
func (rd *reader) Loaded(o logread.Outcome, retry bool) {
	d := rd.loop
	if o.Err != nil {
		rd.readFailed(o.From, retry, o.Err)
		return
	}
	if len(o.Records) > 0 {
		d.load.attribute(rd, len(o.Records))
	}
	if o.Chunk != nil || o.File != nil || o.Ranges {
		rd.clearFault()
		rd.told = false
	}
	switch {
	case o.File != nil:
		rd.watchFiles()
	case o.Next > o.From && retry:
		rd.cur.Discard(sequence(o.From))
	case o.Next > o.From:
		rd.adopt()
		rd.cur.Skip(sequence(o.Next))
	}
	d.wake(rd)
}

// readFailed has a reader try again later.
func (rd *reader) readFailed(from wal.Sequence, retry bool, err error) {
	switch d := rd.loop; {
	case errors.Is(err, wal.ErrNoMemory), retry && rd.abandonReview(from):
		d.stall(rd, readPause)
	case retry && !errors.Is(err, wal.ErrCorrupt) && rd.cur.Postpone(sequence(from), d.now+retryFault, d.now):
		// A sector may be bad permanently, and the other messages need not wait for this one.
		d.log.Error("cannot read a message for redelivery; retrying later", logevent.RedeliveryReadFailed.Attr(),
			slog.Int("topic", int(rd.part.topic)), slog.Int("partition", int(rd.part.id)),
			slog.Uint64("sequence", uint64(from)), slog.Duration("in", retryFault), slog.Any("err", err))
		d.stall(rd, readPause)
	default:
		rd.withOwner(func() { d.unreadable(rd, from, err) })
	}
}

func (rd *reader) clearFault() {
	if rd.fault != "" {
		rd.withOwner(func() { rd.setFault("") })
	}
}

// spanRead resumes a reader that has waited for a span's range to be read.
func (rd *reader) spanRead(at wal.Sequence, err error) {
	switch d := rd.loop; {
	case d.s.groups.readerOf(rd.cur.Key()) != rd:
	case err == nil:
		rd.clearFault()
		d.wake(rd)
	default:
		rd.readFailed(at, false, err)
	}
}

// withOwner calls do with the reader's consumer locked, if it has one.
func (rd *reader) withOwner(do func()) {
	if rd.con != nil {
		rd.con.mu.Lock()
		defer rd.con.mu.Unlock()
	}
	do()
}

// unreadable reports that a partition cannot be read from a sequence on, and has its reader try again later.
func (d *Loop) unreadable(rd *reader, from wal.Sequence, err error) {
	if rd.fault == "" {
		d.log.Error("cannot read a partition; its consumers are waiting", logevent.PartitionReadFailed.Attr(),
			slog.Int("topic", int(rd.part.topic)), slog.Int("partition", int(rd.part.id)),
			slog.Uint64("sequence", uint64(from)), slog.Any("err", err))
	}
	rd.setFault(faultText(rd.part, from, err))
	if rd.con != nil && !rd.told && rd.con.sub.Stream { // a streaming consumer is told once per fault
		rd.told = true
		d.pushErr(rd.con, protocol.CodeInternal, rd.fault)
	}
	d.stall(rd, readFault)
}

// faultText says to a consumer why nothing of a partition comes.
func faultText(p *partition, from wal.Sequence, err error) string {
	why := "disk read failed; the broker is retrying"
	if errors.Is(err, wal.ErrCorrupt) {
		why = "its files are damaged and are not served until repaired; the broker's log names them"
	}
	return fmt.Sprintf("topic %d partition %d can't be read from sequence %d on: %s", p.topic, p.id, from, why)
}

// setFault notes why the partition can't be read; empty: it can.
func (rd *reader) setFault(text string) {
	if con := rd.con; con != nil && rd.fault == "" && text != "" {
		con.faults++
		con.await(rd, false)
	} else if con != nil && rd.fault != "" && text == "" {
		con.faults--
	}
	rd.fault = text
}

// fault returns why one of the consumer's partitions can't be read, empty if there is none.
func (con *consumer) fault() string {
	if con.faults == 0 {
		return ""
	}
	for _, rd := range con.readers {
		if rd.fault != "" && !rd.draining {
			return rd.fault
		}
	}
	return ""
}

// stall lets a reader try again later.
func (d *Loop) stall(rd *reader, pause time.Duration) {
	if !rd.paused {
		rd.paused = true
		d.stalled.add(d.real+pause, rd)
	}
}

// resume wakes the readers whose pause is over.
func (d *Loop) resume() {
	for rd, ok := d.stalled.due(d.real); ok; rd, ok = d.stalled.due(d.real) {
		rd.paused = false
		d.wake(rd)
	}
}

// earliest returns the earlier of two times of which 0 means none.
func earliest(a, b time.Duration) time.Duration {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

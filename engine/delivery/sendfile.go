package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// A backlog in the page cache is sent from its files. The store reads only the record headers, which suffice for leases
// and credit. The frames are like those of sendWholeRecords.
//
// Only first deliveries take this path, and their consumer verifies the checksums. If the file was damaged after the
// store verified it, the consumer disconnects. The redelivery is an ordinary read, which finds the damage.

const (
	// fileFrameBytes replaces maxBatchFrameBytes for frames that are sent from a file. It is larger because each such
	// frame costs four system calls.
	fileFrameBytes = 512 << 10
	// fileIdleTimeout is how long a reader keeps file ranges that it does not use. A range keeps a file descriptor
	// open, and with it the disk space of a segment that may have been removed.
	fileIdleTimeout = time.Second
	// If a reader cannot use a file range, it falls back to ordinary reads. After the end of the unused range, it
	// continues with ordinary reads for fileRangeBackoffFactor times that range's number of messages.
	fileRangeBackoffFactor = 8
)

// fileSendState is a reader's state of sending from files.
type fileSendState struct {
	// firstRequestableSeq is the first sequence for which a file range may be requested.
	firstRequestableSeq wal.Sequence
	// usedAt is when a range was last received or sent from. hasIdleTimer is set while the reader is in
	// Loop.fileIdleTimers.
	usedAt       time.Duration
	hasIdleTimer bool
}

// TakesFiles reports whether the reader's new messages from seq on may be sent from their files. The owner must accept
// whole records and support sendfile. The group must allow more than one attempt, because sending a damaged record uses
// up an attempt.
func (rd *groupReader) TakesFiles(seq wal.Sequence) bool {
	con, g := rd.owner, rd.group
	if con == nil || con.sub == nil || seq < rd.reads.fileSendState.firstRequestableSeq ||
		!rd.part.CanSendFromFiles(seq) {
		return false
	}
	sender, ok := con.sub.Client.(port.FileSender)
	return ok && sender.SendsFiles() && con.sub.AcceptsBatches &&
		!g.needsRecordsInMemory() && !g.cursorOptions.Ordered && g.cursorOptions.MaxAttempts != 1
}

// startFileIdleTimer starts the idle timer of a reader that has received a file range.
func (rd *groupReader) startFileIdleTimer() {
	d, f := rd.loop, &rd.reads.fileSendState
	f.usedAt = d.monotonicNow
	if !f.hasIdleTimer {
		f.hasIdleTimer = true
		d.fileIdleTimers.Add(d.monotonicNow+fileIdleTimeout, rd.reads)
	}
}

// releaseIdleFiles releases the file ranges of readers that have not used them for fileIdleTimeout.
func (d *Loop) releaseIdleFiles() {
	for r, ok := d.fileIdleTimers.PopDue(d.monotonicNow); ok; r, ok = d.fileIdleTimers.PopDue(d.monotonicNow) {
		if f := &r.fileSendState; !r.prefetcher.FileRanges.Empty() && d.monotonicNow < f.usedAt+fileIdleTimeout {
			d.fileIdleTimers.Add(f.usedAt+fileIdleTimeout, r)
		} else {
			r.prefetcher.FileRanges.ReleaseAll()
			f.hasIdleTimer = false
		}
	}
}

// trySendFromFile tries to send a frame that begins with message seq from a file. If the result handled is false, the
// caller has to continue with an ordinary read.
func (d *Loop) trySendFromFile(con *consumer, rd *groupReader, p *waitingPull, seq ledger.Sequence, attempt uint16) (
	sent creditAmount, why stopReason, handled bool,
) {
	if seq != rd.cur.Next() {
		return creditAmount{}, stopNone, false
	}
	file, heads := rd.reads.prefetcher.FileRanges.Find(wal.Sequence(seq))
	if file == nil {
		return creditAmount{}, stopNone, false
	}
	if rd.backingOff {
		return creditAmount{}, stopAwaitsDiskRead, true
	}
	first := &heads[0]
	if rd.TakesFiles(first.Sequence) && rd.part.IsVisibleRecordAt(&first.Record, wal.Sequence(seq)) &&
		!isDelayedOrRedriven(&first.Record) && rd.cancelStateOf(seq) == jobs.NotCancelled {
		o := newFrameOffer(con, rd, p, seq, attempt)
		if sent, length := o.countRecordsThatFit(rd.part, heads, con.sub.UncompressedOnly); sent.count > 0 {
			head := d.leaseBatch(con, rd, &o, sent.count, dueMs(&first.Record), length)
			d.pushFile(con, rd, head, file, first.Offset, length)
			return sent, stopNone, true
		}
		if need := o.creditBytesNeeded(first); need > 0 {
			d.decodedMessage.Size = need
			return creditAmount{}, stopTooLittleByteCredit, true
		}
	}
	rd.reads.fileSendState.firstRequestableSeq = file.Last + 1 + fileRangeBackoffFactor*(file.Last+1-file.First)
	rd.reads.prefetcher.FileRanges.ReleaseAll()
	return creditAmount{}, stopNone, false
}

// countRecordsThatFit returns how many of the records' messages one frame may carry, and the length of those records in
// bytes.
func (o *frameOffer) countRecordsThatFit(p *partition, heads []wal.RecordHead, plain bool) (sent creditAmount, length int) {
	for i := range heads {
		head := &heads[i]
		h := logread.BatchHeaderInFile(head)
		if (i > 0 && (isDelayedOrRedriven(&head.Record) || length+head.Size > fileFrameBytes ||
			!p.IsVisibleRecordAt(&head.Record, heads[i-1].Last()+1))) || !o.allowsRecord(sent, &h, plain) {
			break
		}
		sent, length = sent.plus(h.Count, h.RawLen), length+head.Size
	}
	return sent, length
}

// creditBytesNeeded returns how many bytes of credit are needed before a record can be sent whole. It returns 0 if
// credit is not the obstacle.
//
// It also returns 0 for a compressed batch with tags, whose declared size cannot be verified from its header. A damaged
// size could exceed the whole credit window, and the batch would then wait forever without being read. An ordinary read
// verifies it instead.
func (o *frameOffer) creditBytesNeeded(head *wal.RecordHead) int {
	switch h := logread.BatchHeaderInFile(head); {
	case h.Count > 1 && o.maxOverdraftBatchBytes > 0 && o.availableCredit.bytes == 0:
		return 1 // the batch may overdraw the credit, so one byte is enough
	case h.Count == 1 && uint64(h.RawLen) > o.availableCredit.bytes && (h.Codec == batch.None || h.TagsLen == 0):
		return h.RawLen
	}
	return 0
}

// pushFile queues a frame whose body is length bytes of file, starting at offset off. It also starts the read-ahead,
// and makes the reader back off if the bytes exceed the read budget.
func (d *Loop) pushFile(con *consumer, rd *groupReader, head []byte, file *wal.FileRange, off int64, length int) {
	client := con.sub.Client
	d.pushBufferedFrames(con)
	file.Retain()
	client.(port.FileSender).PushFile(head, file.FD, off, int64(length), file)
	d.flushLater(client)
	d.recordTrafficBytes(length)
	d.loadMeter.attributeToBacklog(rd, length)

	rd.reads.fileSendState.usedAt = d.monotonicNow
	rd.reads.prefetcher.OnFileSent(file)
	if wait := d.diskReads.FileSendBudget.Spend(d.monotonicNow, int64(length)); wait > 0 {
		d.backOffReader(rd, wait)
	}
}

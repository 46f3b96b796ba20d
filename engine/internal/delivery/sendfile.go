package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// A backlog in the page cache is sent from its files. The store reads only the heads of the records, which say enough
// for leases and credit. The frames are like those of sendStored.
//
// Only fresh messages go this way, and their consumer verifies the checksums. If the file was damaged after the store
// verified it, the consumer disconnects. The redelivery is an ordinary read, which finds the damage.

const (
	// fileFrameBytes replaces frameBytes, since each frame from a file costs four system calls.
	fileFrameBytes = 512 << 10
	// fileHold is how long a reader keeps ranges that it does not use. They hold a descriptor, and the disk space of a
	// segment that has been removed.
	fileHold = time.Second
	// declinedRanges is for about how many ranges a reader uses ordinary reads after it had to decline one.
	declinedRanges = 8
)

// fileBacklog is a reader's state of sending from files.
type fileBacklog struct {
	// resumeAt is the first sequence for which a range may be asked.
	resumeAt wal.Sequence
	// usedAt is when a range was last received or sent from. watched is set while the reader is in Loop.fileHolders.
	usedAt  time.Duration
	watched bool
}

// TakesFiles reports whether a reader's fresh messages from seq on may be read as a file range. They must be going to
// an owner that can take whole records, and the group must have an attempt to spare for a damaged one.
func (rd *reader) TakesFiles(seq wal.Sequence) bool {
	con, g := rd.con, rd.group
	if con == nil || con.sub == nil || seq < rd.files.resumeAt || !rd.part.InFiles(seq) {
		return false
	}
	sender, ok := con.sub.Client.(port.FileSender)
	return ok && sender.SendsFiles() && con.sub.Batches && !g.examines() && !g.opts.Ordered && g.opts.MaxAttempts != 1
}

// watchFiles notes that a reader has received a range.
func (rd *reader) watchFiles() {
	d, f := rd.loop, &rd.files
	if f.usedAt = d.real; !f.watched {
		f.watched = true
		d.fileHolders.add(d.real+fileHold, rd)
	}
}

// releaseIdleFiles takes the ranges from readers that have not used them for fileHold.
func (d *Loop) releaseIdleFiles() {
	for rd, ok := d.fileHolders.due(d.real); ok; rd, ok = d.fileHolders.due(d.real) {
		if f := &rd.files; !rd.it.Files.Empty() && d.real < f.usedAt+fileHold {
			d.fileHolders.add(f.usedAt+fileHold, rd)
		} else {
			rd.it.Files.Drop()
			f.watched = false
		}
	}
}

// sendFile tries to send a frame that begins with message seq from a file. If it does not report handled, the caller
// goes on with the records in memory.
func (d *Loop) sendFile(con *consumer, rd *reader, p *pull, seq ledger.Sequence, attempt uint16) (
	sent amount, why stop, handled bool,
) {
	if seq != rd.cur.Next() {
		return amount{}, stopNone, false
	}
	file, heads := rd.it.Files.Find(wal.Sequence(seq))
	if file == nil {
		return amount{}, stopNone, false
	}
	if rd.paused {
		return amount{}, stopReading, true
	}
	first := &heads[0]
	if rd.TakesFiles(first.Sequence) && rd.part.Continues(&first.Record, wal.Sequence(seq)) &&
		!beginsRow(&first.Record) {
		o := newOffer(con, rd, p, seq, attempt)
		if sent, length := o.takeHeads(rd.part, heads, con.sub.Plain); sent.count > 0 {
			head := d.batchHead(con, rd, &o, sent.count, dueMs(&first.Record), length)
			d.pushFile(con, rd, head, file, first.Offset, length)
			return sent, stopNone, true
		}
		if need := o.lacks(first); need > 0 {
			d.one.Size = need
			return amount{}, stopShort, true
		}
	}
	rd.files.resumeAt = file.Last + 1 + declinedRanges*(file.Last+1-file.First)
	rd.it.Files.Drop()
	return amount{}, stopNone, false
}

// takeHeads returns what one frame may carry of the records, and its length in bytes.
func (o *offer) takeHeads(p *partition, heads []wal.RecordHead, plain bool) (sent amount, length int) {
	for i := range heads {
		head := &heads[i]
		h := logread.DescribeHead(head)
		if i > 0 && (beginsRow(&head.Record) || length+head.Size > fileFrameBytes ||
			!p.Continues(&head.Record, heads[i-1].Last()+1)) || !o.admits(sent, &h, plain) {
			break
		}
		sent, length = sent.plus(h.Count, h.RawLen), length+head.Size
	}
	return sent, length
}

// lacks returns the credit in bytes that a record waits for, or 0 if that is not why it cannot be sent whole.
//
// Nothing confirms the size of a compressed batch with tags. A damaged one could ask for more than the whole window,
// and would then never be read, so such a batch is left to an ordinary read.
func (o *offer) lacks(head *wal.RecordHead) int {
	switch h := logread.DescribeHead(head); {
	case h.Count > 1 && o.overdraft > 0 && o.credit.bytes == 0:
		return 1 // any credit will do
	case h.Count == 1 && uint64(h.RawLen) > o.credit.bytes && (h.Codec == batch.None || h.TagsLen == 0):
		return h.RawLen
	}
	return 0
}

// pushFile queues a frame with length bytes of file from off on, pays for it, and reads ahead.
func (d *Loop) pushFile(con *consumer, rd *reader, head []byte, file *wal.FileRange, off int64, length int) {
	client := con.sub.Client
	d.flushOut(con)
	file.Retain()
	client.(port.FileSender).PushFile(head, file.FD, off, int64(length), file)
	d.flushLater(client)
	d.noteLoad(length)
	d.load.attribute(rd, length)

	rd.files.usedAt = d.real
	rd.it.FileSent(file)
	if wait := d.reads.Budget.Spend(d.real, int64(length)); wait > 0 {
		d.stall(rd, wait)
	}
}

// Package logread reads committed messages by partition and sequence. It alone decides where a message is read from:
// the tail of recent rounds in memory, a segment, or a parcel of compacted or delayed messages.
//
// An Iterator walks a partition, a Prefetcher adds read-ahead to it, and Store.Get looks up one known record. Fetcher
// and Searcher serve requests with iterators. Everything here belongs to one goroutine, the delivery loop of a journal.
package logread

import "github.com/mortarmq/mortarmq/wal"

// SeekResult says what an Iterator has found at a sequence.
type SeekResult uint8

const (
	// RecordFound means that a visible message was found. Seek has put its record in the Hit.
	RecordFound SeekResult = iota
	// NeedsLoad means that a read is needed: either the record or the ranges of aborted transactions around it are not
	// in memory. Load reads what is missing.
	NeedsLoad
	// End means that the sequence is after the last message.
	End
	// Removed means that retention or a purge has removed the message.
	Removed
	// Compacted means that compaction has removed the message.
	Compacted
	// Aborted means that the record is stored but hidden from readers. It belongs to an aborted transaction, or is a
	// control record, which the broker wrote for itself.
	Aborted
	// NotDelayed means that the record has no delay, and is skipped because Options.OnlyDelayed is set.
	NotDelayed
)

// Options configure an Iterator. By default it returns what is in the log, including the messages that compaction has
// kept.
type Options struct {
	// OnlyDelayed makes the iterator return only delayed records, including those that were copied to the timer store
	// before their segments were removed.
	OnlyDelayed bool
	// RetainRound makes the iterator keep the round that it is reading in memory. A Hit then stays valid in later turns
	// of the loop, for as long as Iterator.Holds is true for its sequence.
	RetainRound bool
	// KeepSparseBatches makes the iterator return sparse batches as they are stored. The record in a Hit may then have
	// no message at the requested sequence.
	KeepSparseBatches bool

	// stopAtHole is for readers that cannot handle gaps. When a sparse batch is split into ordinary ones, the result
	// ends before the first sequence that has no message.
	stopAtHole bool
	// releasesSoon is for readers inside the broker, which copy a few records and release them at once. They can be
	// given a round's memory for however few bytes, whereas a slow connection would keep the whole round in use.
	releasesSoon bool
}

// Iterator reads a partition, wherever its records are. It never blocks: after NeedsLoad, the caller calls Load and
// seeks again in the callback.
//
// The caller keeps the position and passes it to each call, so it can move to any sequence. Every call checks the
// position against the partition's current bounds, so buffered records are not returned once they have been removed
// from the partition. The caller must also decide where to stop, usually at Partition.StableEnd.
//
// An Iterator holds at most one chunk and one read. It must be closed, and must not be copied once it is used.
type Iterator struct {
	partition    *Partition
	store        *Store
	opts         Options
	tailPos      tailPosition
	buf          recordBuffer
	readInFlight *pendingRead
	// awaitingAbortedRangesAt is the latest sequence for which Next returned NeedsLoad because the ranges of aborted
	// transactions were not loaded.
	awaitingAbortedRangesAt wal.Sequence
}

// Iterator returns an iterator over p.
func (s *Store) Iterator(p *Partition, opts Options) Iterator {
	return Iterator{partition: p, store: s, opts: opts}
}

// Seek returns what is at seq, and the sequence after that record or gap. It sets hit if a record is stored there.
func (it *Iterator) Seek(seq wal.Sequence, hit *Hit) (_ SeekResult, next wal.Sequence) {
	switch next = it.NextStored(seq); {
	case next > seq:
		return it.partition.WhyMissing(seq), next
	case seq > it.partition.Last:
		return End, seq
	case !it.Peek(seq, hit):
		return NeedsLoad, seq
	}
	return it.Next(seq, hit)
}

// Next is a faster form of Seek that looks only at the records in hit. seq must be the sequence that was just looked
// up, or the one that the previous call returned. Next returns End after the last record in hit.
func (it *Iterator) Next(seq wal.Sequence, hit *Hit) (_ SeekResult, next wal.Sequence) {
	switch p, rec := it.partition, &hit.Record; {
	case rec.Last() < seq && !hit.Advance():
		return End, seq
	case rec.Sequence > seq:
		return p.WhyMissing(seq), rec.Sequence
	case it.opts.OnlyDelayed && rec.DelayMs == 0:
		return NotDelayed, rec.Last() + 1
	case !p.visibilityKnown(seq):
		it.awaitingAbortedRangesAt = seq
		return NeedsLoad, seq
	case p.hides(rec):
		return Aborted, rec.Last() + 1
	default:
		return RecordFound, rec.Last() + 1
	}
}

// NextStored returns the lowest sequence from seq on at which the iterator may find a record. It reads nothing.
func (it *Iterator) NextStored(seq wal.Sequence) wal.Sequence {
	if it.opts.OnlyDelayed {
		return it.partition.NextDelayed(seq)
	}
	return it.partition.NextStored(seq)
}

// Peek reports whether the records from seq on are in memory, and sets hit to them if so. They may include hidden
// records; use Next to find the visible ones.
func (it *Iterator) Peek(seq wal.Sequence, hit *Hit) bool {
	switch p := it.partition; {
	case it.Holds(seq):
	case !p.servesFromTail(seq):
		return false
	case it.opts.RetainRound:
		it.buf.replaceWithRecords(p.seekRecordRun(&it.tailPos, seq))
	default:
		p.findInTail(&it.tailPos, seq, hit)
		return true
	}
	it.buf.find(seq, hit)
	return true
}

// minInPlaceBytes is the smallest size at which a fetch sends records directly from the memory of one round. If the
// round has fewer bytes for the fetch, the records of several rounds are copied into one buffer.
const minInPlaceBytes = 16 << 10

// fillFromTail fills the buffer with the records from seq on, and reports whether the tail has them. It takes at most
// limit bytes, but always at least one record.
func (it *Iterator) fillFromTail(seq wal.Sequence, limit int) bool {
	p := it.partition
	it.buf.release()
	if !p.servesFromTail(seq) {
		return false
	}
	var hit Hit
	p.findInTail(&it.tailPos, seq, &hit)
	first := hit.Record.Sequence
	records, next := hit.takeRecords(max(limit, hit.Size))
	if len(records) >= minInPlaceBytes || (it.opts.releasesSoon && next > p.Last) {
		it.buf.replaceWithRecords(&recordRun{owner: hit.MemoryOwner, data: records, first: first, last: next - 1})
		return true
	}
	buf := recordCopyPool.Get()
	for buf.B = append(buf.B, records...); len(records) > 0 && next <= p.Last; buf.B = append(buf.B, records...) {
		p.findInTail(&it.tailPos, next, &hit)
		records, next = hit.takeRecords(limit - len(buf.B))
	}
	it.buf.recordRun, it.buf.memoryRef = recordRun{data: buf.B, first: first, last: next - 1}, (*pooledRecords)(buf)
	return true
}

// Holds reports whether seq is in the memory that the iterator retains. Before the partition's start, only records from
// a parcel are valid; see Outcome.TrimmedDuringRead.
func (it *Iterator) Holds(seq wal.Sequence) bool {
	return it.buf.has(seq) && (seq >= it.partition.First || it.buf.fromParcel)
}

// AwaitsAbortedRanges reports whether Seek returned NeedsLoad for seq because the ranges of aborted transactions are
// not loaded, and not because the record is missing.
func (it *Iterator) AwaitsAbortedRanges(seq wal.Sequence) bool {
	return seq == it.awaitingAbortedRangesAt && !it.partition.visibilityKnown(seq)
}

// IsLoading reports whether a read is in flight.
func (it *Iterator) IsLoading() bool { return it.readInFlight != nil }

// Load reads the records or aborted ranges that are missing at req.From, and calls `then` in a later turn. After an
// error it may be called again.
func (it *Iterator) Load(req wal.ReadRequest, then func(Outcome)) {
	if it.AwaitsAbortedRanges(req.From) {
		it.loadAbortedRanges(req.From, then)
	} else {
		it.loadRecords(req, then)
	}
}

// loadRecords replaces the iterator's records with the result of req.
func (it *Iterator) loadRecords(req wal.ReadRequest, then func(Outcome)) {
	it.buf.release()
	it.setReadInFlight(it.store.startRead(it.partition, req, it.opts, it.opts.OnlyDelayed, func(o Outcome) {
		it.readInFlight = nil
		if o.Chunk != nil {
			it.buf.holdChunk(&o)
		}
		then(o)
	}))
}

// loadAbortedRanges reads the ranges of aborted transactions around seq, and calls `then`. If the read succeeds, the
// ranges stay in memory at least until `then` returns.
func (it *Iterator) loadAbortedRanges(seq wal.Sequence, then func(Outcome)) {
	p, r := it.partition, &pendingRead{firstWhenStarted: it.partition.First}
	it.setReadInFlight(r)
	p.Transactions.LoadAborts(seq, func(err error) {
		if p.visibilityKnown(seq) {
			// Ignore any error, because the aborted ranges are either loaded or no longer needed. For example,
			// retention may have removed seq during the read.
			err = nil
		}
		if it.readInFlight == r {
			it.readInFlight = nil
			then(Outcome{
				From: seq, Next: seq, Err: err, LoadedAbortedRanges: true,
				partitionFirstChanged: p.First != r.firstWhenStarted,
			})
		}
	})
}

func (it *Iterator) setReadInFlight(r *pendingRead) {
	if it.readInFlight != nil {
		panic("logread: an iterator has two reads in flight")
	}
	it.readInFlight = r
}

// Close releases the iterator's memory, and cancels the callback of its read. The iterator may be used again.
func (it *Iterator) Close() {
	it.buf.release()
	if it.readInFlight != nil {
		it.readInFlight.onDone, it.readInFlight = nil, nil
	}
}

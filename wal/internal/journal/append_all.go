package journal

import "github.com/mortarmq/mortarmq/wal/internal/format"

// Append is one record of an AppendAll.
type Append struct {
	Stream format.StreamID
	Record format.Record
}

// AppendAll is Append for records that must share a round, so that a crash keeps all of them or none. On an error
// nothing was appended. Like a single large record, a list that exceeds MaxRoundBytes gets a round of its own. Only
// with useReserve may the records take the part of the journal that is kept free for ledger and metadata.
func (j *Journal) AppendAll(list []Append, useReserve bool) error {
	if j.err != nil || len(list) == 0 {
		return j.err
	}
	size := j.positionReserveBytes
	for i := range list {
		a := &list[i]
		if err := checkRecord(a.Stream, &a.Record); err != nil {
			return err
		}
		size += entryHeaderLen + format.RecordSize(len(a.Record.Key), len(a.Record.Value)) // at most one entry each
	}
	kind := format.Messages
	if useReserve {
		kind = format.Ledger
	}
	if err := j.ensureSpace(kind, size); err != nil {
		return err
	}
	for i := range list {
		j.encode(format.PutRecord, list[i].Stream, &list[i].Record)
	}
	return nil
}

// CheckSpaceFor returns an error if the journal has no space for an AppendAll of that many messages, whose RecordSize
// adds up to recordBytes. A caller then need not build a long list for each retry. AppendAll may still fail.
func (j *Journal) CheckSpaceFor(count, recordBytes int) error {
	size := j.positionReserveBytes + count*entryHeaderLen + recordBytes
	switch {
	case j.err != nil:
		return j.err
	case j.gatheringRound != nil:
		return j.ensureSpace(format.Messages, size)
	case RoundHeaderLen+size > maxRoundLen:
		return ErrRecordTooLarge
	}
	return j.admitRound(format.Messages, RoundHeaderLen+size)
}

package format

// RecordIter walks verified records that lie back to back, such as Round.Data or Chunk.Bytes. It borrows the bytes and
// allocates nothing.
//
//	var rec wal.Record
//	for it := wal.Records(data); it.Next(&rec); {
//		// rec covers rec.Sequence to rec.Last()
//	}
type RecordIter struct {
	data       []byte
	start, end int // of the record that Next returned last
}

// Records returns an iterator that is positioned before the first record of data.
func Records(data []byte) RecordIter { return RecordIter{data: data} }

// Next decodes the next record into r, as PeekRecord does. At the end it returns false and leaves r unchanged.
func (it *RecordIter) Next(r *Record) bool {
	it.start = it.end
	if it.end == len(it.data) {
		return false
	}
	it.end += PeekRecord(it.data[it.end:], r)
	return true
}

// SkipTo calls Next until r covers seq or lies after it. A batch may begin before seq.
func (it *RecordIter) SkipTo(seq Sequence, r *Record) bool {
	for it.Next(r) {
		if r.Last() >= seq {
			return true
		}
	}
	return false
}

// Offset returns where the current record begins in the data.
func (it *RecordIter) Offset() int { return it.start }

// Bytes returns the encoding of the current record.
func (it *RecordIter) Bytes() []byte { return it.data[it.start:it.end:it.end] }

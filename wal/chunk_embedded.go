package wal

import "errors"

var errEmbeddedOrder = errors.New("embedded records are out of order")

// ChunkOf returns a chunk that wraps one verified record on the heap. The record is not copied.
func ChunkOf(stream StreamID, record []byte) *Chunk {
	var r Record
	PeekRecord(record, &r)
	return &Chunk{Stream: stream, First: r.Sequence, Count: int(r.Last()-r.Sequence) + 1, data: record}
}

// Embedded returns the records that are encoded back to back in the value of the chunk's first record, from the first
// one that reaches from. It returns nil if there is none. Their sequences ascend but may have gaps, which Count
// includes. The result takes over the caller's reference, unless it is nil.
func (c *Chunk) Embedded(from Sequence) (*Chunk, error) {
	var r Record
	PeekRecord(c.data, &r)
	inner, last := Chunk{Stream: c.Stream, slab: c.slab}, Sequence(0)
	for data := r.Value; len(data) > 0; {
		n, err := DecodeRecord(data, &r)
		if err != nil {
			return nil, err
		}
		if r.Sequence <= last {
			return nil, &CorruptionError{Sequence: r.Sequence, Cause: errEmbeddedOrder}
		}
		if last = r.Last(); inner.data == nil && last >= from {
			inner.data, inner.First = data, r.Sequence
		}
		data = data[n:]
	}
	if inner.data == nil {
		return nil, nil
	}
	inner.Count = int(last - inner.First + 1)
	return &inner, nil
}

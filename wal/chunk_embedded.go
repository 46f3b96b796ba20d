package wal

import "errors"

var errEmbeddedOrder = errors.New("embedded records are out of order")

// ChunkOf returns a chunk that wraps one or more verified records on the heap. They are not copied. Their sequences
// ascend but may have gaps, which Count includes.
func ChunkOf(stream StreamID, records []byte) *Chunk {
	var r Record
	PeekRecord(records, &r)
	c := &Chunk{Stream: stream, First: r.Sequence, data: records}
	for it := Records(records); it.Next(&r); {
		c.needsFiltering = c.needsFiltering || r.NeedsFiltering()
	}
	c.Count = int(r.Last()-c.First) + 1
	return c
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
		inner.needsFiltering = inner.needsFiltering || (inner.data != nil && r.IsSparse())
		data = data[n:]
	}
	if inner.data == nil {
		return nil, nil
	}
	inner.Count = int(last - inner.First + 1)
	return &inner, nil
}

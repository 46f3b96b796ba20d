package batch

import "bytes"

// NextCount returns the unverified number of messages in the next record. It is 0 unless that is a batch, and in the
// middle of one.
func (s *Scanner) NextCount() int {
	b := s.records
	if s.left > 0 || len(b) < recordHeaderLen+HeaderLen || be.Uint16(b[8:])&flagBatch == 0 {
		return 0
	}
	return Count(b[recordHeaderLen:])
}

// Detach moves r's messages to memory that is never reused, unless they are there already.
func (r *Run) Detach() {
	if r.buf.bytes != nil {
		r.body = bytes.Clone(r.body)
		r.Release()
		r.buf = new(buffer)
	}
}

// Advance removes the messages that s, a Scanner of r, has returned.
func (r *Run) Advance(s *Scanner) { r.remove(r.Count()-s.left, len(r.body)-len(s.body)) }

// SplitFront removes the first n of r's messages, fewer than all, and returns them as a Run that shares r's buffer. It
// reads only their lengths. After a malformed one, the Scanners of both parts fail.
func (r *Run) SplitFront(n int) *Run {
	if n < 1 || n >= r.Count() {
		panic("batch: a run is split outside its messages")
	}
	end := 0
	for range n {
		_, end = readBytes(r.body, end)
	}
	if end < 0 {
		end = len(r.body)
	}
	front := *r
	front.body, front.header.Count, front.header.RawLen = r.body[:end], n, end
	r.buf.refs.Add(1)
	r.remove(n, end)
	return &front
}

func (r *Run) remove(count, size int) {
	r.body, r.header.Count, r.header.RawLen = r.body[size:], r.header.Count-count, r.header.RawLen-size
	r.first.Sequence += uint64(count)
	if r.first.ProducerSeq != 0 {
		r.first.ProducerSeq += uint64(count)
	}
}

package batch

import "fmt"

// Run is a stored batch that has been verified and decompressed into a pooled buffer. Its messages are not decoded yet.
type Run struct {
	first  Stored // without a message
	header Header
	body   []byte // in buf
	buf    *buffer
}

// Release lets r's buffer be reused, which invalidates r and its messages. Calling it is optional.
func (r *Run) Release() { r.buf.release() }

// Sequence returns the sequence of the first message.
func (r *Run) Sequence() uint64 { return r.first.Sequence }

// Count returns the number of messages.
func (r *Run) Count() int { return r.header.Count }

// Size returns the sum of the messages' Size.
func (r *Run) Size() int { return r.header.RawLen }

// Scanner returns a Scanner for r's messages, which alias r.
func (r *Run) Scanner() Scanner {
	s := Scanner{Stored: r.first, header: r.header, body: r.body, left: r.header.Count}
	s.Sequence-- // Next advances both
	s.numbered = s.ProducerSeq != 0
	if s.numbered {
		s.ProducerSeq--
	}
	return s
}

// NextRun takes the next record whole if it is a batch of several messages, and verifies both of its checksums.
// Otherwise, in the middle of a batch and after an error it returns nil, and the caller continues with Next.
func (s *Scanner) NextRun() *Run {
	b := s.records
	if s.err != nil || s.left > 0 || len(b) < recordHeaderLen || be.Uint16(b[8:])&flagBatch == 0 {
		return nil
	}
	if value := recordHeaderLen + int(be.Uint16(b[10:])); len(b) < value+HeaderLen || Count(b[value:]) < 2 {
		return nil
	}
	s.err = s.readRecord(nil)
	if s.err != nil {
		return nil
	}
	r, err := s.unpack()
	if err != nil {
		s.err = fmt.Errorf("record at sequence %d: %w", s.Sequence, err)
		return nil
	}
	r.first = s.Stored
	r.first.Message = Message{}
	return r
}

// unpack returns a Run with the verified batch in s.Value.
func (s *Scanner) unpack() (r *Run, err error) {
	h, err := ParseHeader(s.Value)
	if err != nil {
		return nil, err
	}
	r = &Run{header: h, body: s.Value[HeaderLen+h.TagsLen:]}
	switch {
	case h.Codec != None:
		r.buf = newBuffer(h.RawLen + decodeSlack)
		r.body, err = h.Codec.decompress(r.body, h.RawLen, &r.buf.bytes)
	case s.takeRecords():
		r.buf = s.taken
		r.buf.refs.Add(1)
	default:
		r.buf = newBuffer(len(r.body))
		r.body = append(r.buf.bytes[:0], r.body...)
	}
	return r, err
}

// takeRecords reports whether s has the buffer that the records lie in. It takes it from Owner if they fill much of it.
func (s *Scanner) takeRecords() bool {
	const minTaken, maxWaste = 64 << 10, 4
	if size := len(s.Value) + len(s.records); s.taken == nil && s.Owner != nil && size >= minTaken {
		if capacity := s.Owner.BufferSize(); capacity <= min(maxWaste*size, 1<<maxPooledBits) {
			s.taken = newBuffer(capacity)
			s.taken.bytes = s.Owner.SwapBuffer(s.taken.bytes)
		}
	}
	return s.taken != nil
}

// Close lets a buffer that was taken from Owner be reused once its runs are released. The records are then invalid.
func (s *Scanner) Close() {
	if s.taken != nil {
		s.taken.release()
		s.taken = nil
	}
}

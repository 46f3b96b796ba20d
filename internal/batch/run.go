package batch

import (
	"fmt"
	"math/bits"
	"sync"
)

// Run is a stored batch that has been verified and decompressed into a pooled buffer. Its messages are not decoded yet.
type Run struct {
	first  Stored // without a message
	header Header
	body   []byte
}

// Buffers of up to 1<<maxPooledBits bytes are reused. runPools[n] has those of 1<<n.
const maxPooledBits = 21

var runPools [maxPooledBits + 1]sync.Pool

func newRun(size int) *Run {
	class := bits.Len(uint(size - 1))
	if class > maxPooledBits {
		return &Run{body: make([]byte, 0, size)}
	}
	if r, ok := runPools[class].Get().(*Run); ok {
		return r
	}
	return &Run{body: make([]byte, 0, 1<<class)}
}

// Release lets r's buffer be reused, which invalidates r and its messages. Calling it is optional.
func (r *Run) Release() {
	if class := bits.Len(uint(cap(r.body) - 1)); class <= maxPooledBits {
		runPools[class].Put(r)
	}
}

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
	if s.numbered = s.ProducerSeq != 0; s.numbered {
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
	if s.err = s.readRecord(nil); s.err != nil {
		return nil
	}
	r, err := unpack(s.Value)
	if err != nil {
		s.err = fmt.Errorf("record at sequence %d: %w", s.Sequence, err)
		return nil
	}
	r.first = s.Stored
	r.first.Message = Message{}
	return r
}

func unpack(value []byte) (*Run, error) {
	h, err := ParseHeader(value)
	if err != nil {
		return nil, err
	}
	size := h.RawLen
	if h.Codec != None {
		size += decodeSlack
	}
	r := newRun(size)
	_, body, err := open(value, &r.body)
	if err != nil {
		return nil, err
	}
	// A decompressed body is in the buffer already, and copy does nothing then.
	r.header, r.body = h, r.body[:len(body)]
	copy(r.body, body)
	return r, nil
}

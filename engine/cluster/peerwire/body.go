package peerwire

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/bytereader"
)

// bodyReader decodes the fields of a frame's body.
type bodyReader struct{ bytereader.Reader }

func newBodyReader(b []byte) bodyReader { return bodyReader{bytereader.Reader{Rest: b}} }

// skipReserved reads n reserved bytes, which must be zero.
func (r *bodyReader) skipReserved(n int) {
	for _, c := range r.Take(n) {
		r.Bad = r.Bad || c != 0
	}
}

// readBool reads a byte that must be 0 or 1.
func (r *bodyReader) readBool() bool {
	v := r.U8()
	r.Bad = r.Bad || v > 1
	return v == 1
}

func (r *bodyReader) readPoint() replica.Point {
	return replica.Point{Epoch: replica.Epoch(r.U32()), Index: replica.Index(r.U64())}
}

// readCount reads an element count, and checks that the rest of the body can hold all the elements. The parameter size
// is the length of one element in bytes.
func (r *bodyReader) readCount(size int) int {
	n := int(r.U32())
	if r.Bad || n < 0 || n > len(r.Rest)/size {
		r.Bad = true
		return 0
	}
	return n
}

func appendPoint(b []byte, p replica.Point) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(p.Epoch))
	return binary.BigEndian.AppendUint64(b, uint64(p.Index))
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

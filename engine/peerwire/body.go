package peerwire

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/bytereader"
)

// reader decodes the fields of a frame's body.
type reader struct{ bytereader.Reader }

func newReader(b []byte) reader { return reader{bytereader.Reader{Rest: b}} }

// skipReserved reads n reserved bytes, which must be zero.
func (r *reader) skipReserved(n int) {
	for _, c := range r.Take(n) {
		r.Bad = r.Bad || c != 0
	}
}

// flag reads a byte that must be 0 or 1.
func (r *reader) flag() bool {
	v := r.U8()
	r.Bad = r.Bad || v > 1
	return v == 1
}

func (r *reader) point() replica.Point {
	return replica.Point{Epoch: replica.Epoch(r.U32()), Index: replica.Index(r.U64())}
}

// count reads an element count, and checks that the rest of the body can hold that many elements of size bytes.
func (r *reader) count(size int) int {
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

func appendFlag(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

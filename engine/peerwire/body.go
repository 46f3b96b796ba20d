package peerwire

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/bytereader"
)

// reader decodes the fields of a frame's body.
type reader struct{ bytereader.Reader }

func newReader(b []byte) reader { return reader{bytereader.Reader{Rest: b}} }

// zeros takes n reserved bytes.
func (r *reader) zeros(n int) {
	for _, c := range r.Take(n) {
		r.Bad = r.Bad || c != 0
	}
}

// flag takes a byte that is 0 or 1.
func (r *reader) flag() bool {
	v := r.U8()
	r.Bad = r.Bad || v > 1
	return v == 1
}

func (r *reader) point() replica.Point {
	return replica.Point{Epoch: replica.Epoch(r.U32()), Index: replica.Index(r.U64())}
}

// count takes a number of elements of size bytes each, which must all be there.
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

// Package bytereader reads big-endian fields from a byte slice without allocating.
package bytereader

import "encoding/binary"

// Reader consumes Rest from the front. After the first failure every read returns zero and consumes nothing, so a
// decoder needs to check Bad only once, at its end.
type Reader struct {
	// Rest is the unread input.
	Rest []byte
	// Bad is set by a read past the end. A decoder also sets it when it finds an invalid value.
	Bad bool
	// Missing is the number of bytes that the input lacked, if a read past its end was the first failure.
	Missing int
}

// Take returns the next n bytes, or nil after a failure. They alias the input, but appending to them copies them.
func (r *Reader) Take(n int) []byte {
	if r.Bad {
		return nil
	}
	if uint(n) > uint(len(r.Rest)) {
		r.Bad, r.Missing = true, n-len(r.Rest)
		return nil
	}
	b := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return b
}

// U8 reads an unsigned integer of 8 bits.
func (r *Reader) U8() uint8 {
	if b := r.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// U16 reads an unsigned integer of 16 bits.
func (r *Reader) U16() uint16 {
	if b := r.Take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// U32 reads an unsigned integer of 32 bits.
func (r *Reader) U32() uint32 {
	if b := r.Take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// U64 reads an unsigned integer of 64 bits.
func (r *Reader) U64() uint64 {
	if b := r.Take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

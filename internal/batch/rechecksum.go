package batch

import (
	"hash/crc32"
	"math/bits"
)

// Rechecksum returns the CRC-32C of prefix followed by the body of a batch, without reading the body. head is the
// batch's header and tags, and bodyLen the length of the rest. The result is derived from the batch's own checksum, so
// it does not match a body that has changed since the batch was sealed.
//
// A CRC is linear: crc(a‖b) = crc(a)·x^(8·len(b)) + crc(b), as polynomials over GF(2) modulo the generator. Exchanging
// a for another prefix therefore changes the sum by the difference of the prefixes' sums times that power.
func Rechecksum(prefix, head []byte, bodyLen int) uint32 {
	old := crc32.Update(crc32.Checksum(head[:crcOffset], castagnoli), castagnoli, head[HeaderLen:])
	change := old ^ crc32.Checksum(prefix, castagnoli)
	for n := uint32(bodyLen); n != 0; n &= n - 1 {
		change = multiply(change, bytePowers[bits.TrailingZeros32(n)])
	}
	return be.Uint32(head[crcOffset:]) ^ change
}

// bytePowers[i] is x^(8·2^i). As in package crc32, the highest bit is the coefficient of x^0.
var bytePowers = func() (powers [32]uint32) {
	powers[0] = 1 << (31 - 8)
	for i := 1; i < len(powers); i++ {
		powers[i] = multiply(powers[i-1], powers[i-1])
	}
	return powers
}()

// multiply returns a·b modulo the Castagnoli polynomial.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		product ^= b & -(a >> 31)
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return product
}

package batch

import "hash/crc32"

// Rechecksum returns the CRC-32C of prefix followed by the body of a batch, without reading the body. head is the
// batch's header and tags, and bodyLen the length of the rest. The result is derived from the batch's own checksum, so
// it does not match a body that has changed since the batch was sealed.
func Rechecksum(prefix, head []byte, bodyLen int) uint32 {
	return be.Uint32(head[crcOffset:]) ^ shiftChecksum(checksum(head)^crc32.Checksum(prefix, castagnoli), bodyLen)
}

// BodyChecksum returns the CRC-32C of a body alone, without reading it. sum is that of prefix followed by the body.
func BodyChecksum(sum uint32, prefix []byte, bodyLen int) uint32 {
	return sum ^ shiftChecksum(crc32.Checksum(prefix, castagnoli), bodyLen)
}

// shiftChecksum returns what bytes with the checksum sum contribute to a checksum that covers n more bytes after them.
//
// A CRC is linear: crc(a‖b) = crc(a)·x^(8·len(b)) + crc(b), as polynomials over GF(2) modulo the generator. Addition is
// XOR, so XOR with the result adds a prefix to a checksum, or removes it.
func shiftChecksum(sum uint32, n int) uint32 {
	for i := 0; n != 0; i, n = i+1, n>>8 {
		sum = multiply(sum, bytePowers[i][byte(n)])
	}
	return sum
}

// bytePowers[i][n] is x^(8·n·256^i). As in package crc32, the highest bit is the coefficient of x^0.
var bytePowers = func() (powers [4][256]uint32) {
	step := uint32(1 << (31 - 8))
	for i := range powers {
		powers[i][0] = 1 << 31
		for n := 1; n < 256; n++ {
			powers[i][n] = multiply(powers[i][n-1], step)
		}
		step = multiply(powers[i][255], step)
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

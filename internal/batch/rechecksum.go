package batch

import "hash/crc32"

// Rechecksum returns the CRC-32C of prefix followed by the body of a batch, without reading the body. head is the
// batch's header and tags, and bodyLen the length of the rest. The result is derived from the batch's own checksum, so
// it does not match a body that has changed since the batch was sealed.
//
// A CRC is linear: crc(a‖b) = crc(a)·x^(8·len(b)) + crc(b), as polynomials over GF(2) modulo the generator. Exchanging
// a for another prefix therefore changes the sum by the difference of the prefixes' sums times that power.
func Rechecksum(prefix, head []byte, bodyLen int) uint32 {
	old := crc32.Update(crc32.Checksum(head[:crcOffset], castagnoli), castagnoli, head[HeaderLen:])
	change := old ^ crc32.Checksum(prefix, castagnoli)
	for i, n := 0, uint32(bodyLen); n != 0; i, n = i+1, n>>8 {
		change = multiply(change, bytePowers[i][byte(n)])
	}
	return be.Uint32(head[crcOffset:]) ^ change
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

package client

import "encoding/binary"

// murmur2Partition returns the partition that Kafka's Java client picks for a key: MurmurHash2 with Kafka's seed,
// without its sign bit, modulo the partition count.
func murmur2Partition(key []byte, partitions uint16) uint16 {
	const seed, m = 0x9747b28c, 0x5bd1e995
	h := seed ^ uint32(len(key))
	for ; len(key) >= 4; key = key[4:] {
		k := binary.LittleEndian.Uint32(key) * m
		h = h*m ^ (k^k>>24)*m
	}
	if len(key) > 0 {
		var tail [4]byte
		copy(tail[:], key)
		h = (h ^ binary.LittleEndian.Uint32(tail[:])) * m
	}
	h = (h ^ h>>13) * m
	return uint16((h ^ h>>15) & (1<<31 - 1) % uint32(partitions))
}

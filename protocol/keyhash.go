package protocol

import (
	"encoding/binary"
	"fmt"
)

// FeatureKeyHash says that topics may have the setting key_hash. A producer that chooses partitions must then look its
// topic up with DeclareFlagDescribe. A broker offers it at every feature level, which may rise during a connection.
const FeatureKeyHash Features = 1 << 27

// KeyHash is the function that maps a topic's keys to its partitions. It is chosen when the topic is created.
type KeyHash uint8

// The key hashes.
const (
	// KeyHashFNV1a is the default, and the hash of Route.
	KeyHashFNV1a KeyHash = iota
	// KeyHashMurmur2 is the hash of Kafka's Java client.
	KeyHashMurmur2
)

// Partition returns the partition of a key, which must not be empty. partitions must not be 0.
func (h KeyHash) Partition(key []byte, partitions uint16) uint16 {
	if h == KeyHashMurmur2 {
		return uint16(murmur2(key) % uint32(partitions))
	}
	return Route(key, partitions)
}

// murmur2 is MurmurHash2 with Kafka's seed, without its sign bit.
func murmur2(key []byte) uint32 {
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
	return (h ^ h>>15) & (1<<31 - 1)
}

// String returns the value of the setting key_hash.
func (h KeyHash) String() string {
	if h == KeyHashMurmur2 {
		return "murmur2"
	}
	return "fnv1a"
}

// MarshalText implements encoding.TextMarshaler.
func (h KeyHash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *KeyHash) UnmarshalText(text []byte) error {
	for _, known := range []KeyHash{KeyHashFNV1a, KeyHashMurmur2} {
		if string(text) == known.String() {
			*h = known
			return nil
		}
	}
	return fmt.Errorf("the key hash is %.32q: use fnv1a or murmur2", text)
}

package dlq

import (
	"fmt"
	"testing"
)

func TestPartitioner_FollowsTheHashThatFilledTheLastPartition(t *testing.T) {
	const first, current = 2, 7
	byHand := func(key []byte, partitions uint16) uint16 { return min(uint16(key[len(key)-1]%8), partitions-1) }
	for i, hash := range append(knownHashes(), byHand) {
		var keys [][]byte
		sample := map[string]bool{}
		for n := range 200 {
			keys = append(keys, fmt.Append(nil, "customer-", n))
			if hash(keys[n], current) == current-1 {
				sample[string(keys[n])] = true
			}
		}
		p := partitioner{first, current, hashesThatExplain(sample, current)}
		for _, key := range keys {
			for _, count := range []uint16{first, 4, current} {
				was, want := hash(key, count), hash(key, current)
				if i == len(knownHashes()) {
					want = was
				}
				if got := p.partitionOf(key, was); got != want {
					t.Fatalf("hash %d: %s of partition %d of %d goes to %d, want %d", i, key, was, count, got, want)
				}
			}
		}
		if got := p.partitionOf(nil, 1); got != 1 {
			t.Errorf("a message without a key moves to partition %d", got)
		}
	}
}

package dlq

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/protocol"
)

// The topic has grown from 2 to 7 partitions by the time grownByMs.
const firstCount, currentCount, grownByMs = 2, 7, 5000

func customers() (keys [][]byte) {
	for n := range 200 {
		keys = append(keys, fmt.Append(nil, "customer-", n))
	}
	return keys
}

// sampled returns the partitioner that has seen up to n keys which hash has put into the last partition.
func sampled(hash keyHash, n int) partitioner {
	s := sample{partitions: map[string]uint16{}, grownBy: time.UnixMilli(grownByMs)}
	for _, key := range customers() {
		if hash(key, currentCount) == currentCount-1 && len(s.partitions) < n {
			s.partitions[string(key)] = currentCount - 1
		}
	}
	return inferPartitioner(firstCount, currentCount, s)
}

func letterFrom(key []byte, partition uint16, publishedMs uint64) *Letter {
	return &Letter{Key: key, Envelope: deadletter.Envelope{Partition: partition, PublishedMs: publishedMs}}
}

func TestPartitioner_FollowsTheHashThatFilledTheAddedPartitions(t *testing.T) {
	for i, hash := range knownHashes() {
		p := sampled(hash, enoughKeys)
		for _, key := range customers() {
			for _, count := range []uint16{firstCount, 4, currentCount} {
				was, want := hash(key, count), hash(key, currentCount)
				if got, sure := p.place(letterFrom(key, was, grownByMs)); got != want || !sure {
					t.Fatalf("hash %d: %s of partition %d goes to %d (sure: %v), want %d", i, key, was, got, sure, want)
				}
			}
		}
		if got, sure := p.place(letterFrom(nil, 1, 0)); got != 1 || !sure {
			t.Errorf("a message without a key goes to partition %d (sure: %v)", got, sure)
		}
	}
}

func TestPartitioner_MovesNothingWithoutEvidence(t *testing.T) {
	byHand := func(key []byte, partitions uint16) uint16 { return min(uint16(key[len(key)-1]%8), partitions-1) }
	for name, p := range map[string]partitioner{
		"no keys":         inferPartitioner(firstCount, currentCount, sample{}),
		"an unknown hash": sampled(byHand, enoughKeys),
	} {
		for _, key := range customers() {
			for was := range uint16(currentCount - 1) {
				if got, sure := p.place(letterFrom(key, was, 0)); got != was || sure {
					t.Fatalf("%s: %s of partition %d goes to %d (sure: %v)", name, key, was, got, sure)
				}
			}
		}
	}
}

func TestPartitioner_LeavesAMessageFromAfterTheGrowth(t *testing.T) {
	p := sampled(protocol.Route, enoughKeys)
	for _, key := range customers() {
		was := protocol.Route(key, firstCount)
		got, sure := p.place(letterFrom(key, was, grownByMs+1))
		if got != was || sure != (was == protocol.Route(key, currentCount)) {
			t.Fatalf("%s of partition %d goes to %d (sure: %v)", key, was, got, sure)
		}
	}
}

func TestPartitioner_IsUnsureOfLittleEvidenceAndStaysIfHashesDisagree(t *testing.T) {
	p := sampled(protocol.Route, 1)
	p.hashes = knownHashes()[:2]
	for _, key := range customers() {
		was := protocol.Route(key, firstCount)
		l, want := letterFrom(key, was, 0), protocol.Route(key, currentCount)
		if other := p.hashes[1]; p.mayHavePlaced(other, l) && other(key, currentCount) != want {
			want = was
		}
		if got, sure := p.place(l); got != want || sure {
			t.Fatalf("%s of partition %d goes to %d (sure: %v), want %d", key, was, got, sure, want)
		}
	}
}

func TestPartitioner_TrustsTheTopicsHashUnlessTheSampleContradictsIt(t *testing.T) {
	const declared = protocol.KeyHashMurmur2
	p := inferPartitioner(firstCount, currentCount, sample{}).trusting(declared, sample{})
	contradicting := sample{partitions: map[string]uint16{}}
	for _, key := range customers() {
		got, sure := p.place(letterFrom(key, declared.Partition(key, firstCount), 0))
		if want := declared.Partition(key, currentCount); got != want || !sure {
			t.Fatalf("%s goes to partition %d (sure: %v), want %d", key, got, sure, want)
		}
		contradicting.partitions[string(key)] = protocol.Route(key, currentCount)
	}
	p = inferPartitioner(firstCount, currentCount, contradicting).trusting(declared, contradicting)
	for _, key := range customers() {
		got, _ := p.place(letterFrom(key, protocol.Route(key, firstCount), 0))
		if want := protocol.Route(key, currentCount); got != want {
			t.Fatalf("%s goes to partition %d, but its producers use %d", key, got, want)
		}
	}
}

package dlq

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// When partitions are added, producers hash a key over the new count. A redriven message has to follow its key there,
// or it would run beside the key's newer messages instead of after them. Producers may ignore the topic's hash, and
// nothing records when the topic grew, so the redrive infers both from the added partitions. A message's own partition
// is no evidence, because some hash often matches it by chance.

const (
	// The sample has up to maxSampled messages from each of the last maxSampledPartitions added partitions. It takes no
	// further partition once it has enoughKeys, since earlier ones may have been filled under an earlier count.
	maxSampled           = 256
	maxSampledPartitions = 8
	enoughKeys           = 16
	// A sample is conclusive if the odds that all its keys fit a hash by chance are at most 1 in conclusiveOdds.
	conclusiveOdds = 1000
)

type keyHash func(key []byte, partitions uint16) uint16

// knownHashes returns the default hash functions of our clients, of Kafka's Java client and of librdkafka.
func knownHashes() []keyHash {
	return []keyHash{protocol.Route, client.KeyHashMurmur2.Partition, func(key []byte, partitions uint16) uint16 {
		return uint16(crc32.ChecksumIEEE(key) % uint32(partitions))
	}}
}

// sample is what producers have sent to a topic's added partitions.
type sample struct {
	partitions map[string]uint16 // by key
	// grownBy is the time of the last partition's oldest message, or zero if it has none.
	grownBy time.Time
}

// read adds the oldest messages of a partition.
func (s *sample) read(ctx context.Context, c *client.Client, t client.Topic, partition uint16) error {
	r, err := c.NewReader(ctx, t.Name,
		client.ReaderOptions{From: client.Earliest(), Partitions: []uint16{partition}, StopAtEnd: true})
	if err != nil {
		return err
	}
	defer r.Close()
	for i := range maxSampled {
		m, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if i == 0 && partition == t.Partitions-1 {
			s.grownBy = m.StoredAt
		}
		if _, known := s.partitions[string(m.Key)]; !known && len(m.Key) > 0 && !m.Redriven {
			s.partitions[string(m.Key)] = partition
		}
	}
	return nil
}

// fits reports whether the sample has keys, and hash puts at least three quarters of them where they are.
func (s *sample) fits(hash keyHash, partitions uint16) bool {
	matches := 0
	for key, partition := range s.partitions {
		if hash([]byte(key), partitions) == partition {
			matches++
		}
	}
	return matches > 0 && 4*matches >= 3*len(s.partitions)
}

// partitioner finds the current partition of a topic's keys. The zero value moves no key.
type partitioner struct {
	// The topic was created with first partitions, and has had current since grownBy or earlier. grownBy may be zero.
	first, current uint16
	grownBy        time.Time
	// hashes are the known ones that fit the sample, and conclusive says that this is hardly chance.
	hashes     []keyHash
	conclusive bool
}

func newPartitioner(ctx context.Context, c *client.Client, t client.Topic) (partitioner, error) {
	first, err := client.Internal.FirstPartitionCount(ctx, c, t)
	if err != nil || first == t.Partitions {
		return partitioner{}, err
	}
	declared, err := c.KeyHash(ctx, t.Name)
	if err != nil {
		return partitioner{}, err
	}
	s := sample{partitions: map[string]uint16{}}
	for i := range min(t.Partitions-first, maxSampledPartitions) {
		if err = s.read(ctx, c, t, t.Partitions-1-i); err != nil || len(s.partitions) >= enoughKeys {
			break
		}
	}
	if errors.Is(err, client.ErrAccessDenied) { // without the consume grant there is no sample
		err = nil
	}
	return inferPartitioner(first, t.Partitions, s).trusting(declared, s), err
}

// trusting returns p with only the topic's hash, unless the sample contradicts that. The default hash is no evidence,
// because older topics have it whoever writes them.
func (p partitioner) trusting(declared client.KeyHash, s sample) partitioner {
	if declared != client.KeyHashFNV1a && (len(s.partitions) == 0 || s.fits(declared.Partition, p.current)) {
		p.hashes, p.conclusive = []keyHash{declared.Partition}, true
	}
	return p
}

func inferPartitioner(first, current uint16, s sample) partitioner {
	hashes := slices.DeleteFunc(knownHashes(), func(hash keyHash) bool { return !s.fits(hash, current) })
	return partitioner{
		first: first, current: current, grownBy: s.grownBy, hashes: hashes,
		conclusive: len(hashes) > 0 && math.Pow(float64(current), float64(len(s.partitions))) >= conclusiveOdds,
	}
}

// place returns the partition to which l is redriven, and whether its key's newer messages surely go there. The message
// leaves its old partition only if every hash that fits the sample and can have put it there agrees on the new one.
func (p partitioner) place(l *Letter) (partition uint16, sure bool) {
	was := l.Envelope.Partition
	if len(l.Key) == 0 || p.first == p.current || was == p.current-1 {
		return was, true
	}
	var targets []uint16
	for _, hash := range p.hashes {
		if p.mayHavePlaced(hash, l) {
			targets = append(targets, hash(l.Key, p.current))
		}
	}
	if targets = slices.Compact(targets); len(targets) != 1 {
		return was, false
	}
	// After the growth, either its producer has chosen the partition, or it had not learned of the new count yet.
	if targets[0] != was && !p.grownBy.IsZero() && int64(l.Envelope.PublishedMs) > p.grownBy.UnixMilli() {
		return was, false
	}
	return targets[0], p.conclusive
}

// mayHavePlaced reports whether hash gives l's partition for a count that the topic may have had.
func (p partitioner) mayHavePlaced(hash keyHash, l *Letter) bool {
	for count := max(p.first, l.Envelope.Partition+1); count <= p.current; count++ {
		if hash(l.Key, count) == l.Envelope.Partition {
			return true
		}
	}
	return false
}

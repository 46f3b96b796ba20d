package dlq

import (
	"context"
	"errors"
	"hash/crc32"
	"io"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clienthook"
	"github.com/mortarmq/mortarmq/protocol"
)

// When partitions are added, producers hash a key over the new count. A redriven message has to follow its key there,
// or it would run beside the key's newer messages instead of after them. Nothing records which hash function the
// producers use, so the redrive infers it from the last partition: every key there was hashed over the current count.

// maxSampled is how many messages of the last partition are read for their keys.
const maxSampled = 256

type keyHash func(key []byte, partitions uint16) uint16

// knownHashes returns the default hash functions of our clients, of Kafka's Java client and of librdkafka.
func knownHashes() []keyHash {
	return []keyHash{protocol.Route, clienthook.Murmur2, func(key []byte, partitions uint16) uint16 {
		return uint16(crc32.ChecksumIEEE(key) % uint32(partitions))
	}}
}

// partitioner finds the current partition of a topic's keys. The zero value moves no key.
type partitioner struct {
	// The topic was created with first partitions, and has current now.
	first, current uint16
	// hashes are those that its producers may use, the likeliest first.
	hashes []keyHash
}

func newPartitioner(ctx context.Context, c *client.Client, t client.Topic) (partitioner, error) {
	first, err := clienthook.FirstPartitionCount(ctx, c, t.Name, t.Partitions)
	if err != nil || first == t.Partitions {
		return partitioner{}, err
	}
	keys, err := sampleKeys(ctx, c, t)
	if errors.Is(err, client.ErrAccessDenied) { // a redrive needs no consume grant on the topic
		err = nil
	}
	return partitioner{first, t.Partitions, hashesThatExplain(keys, t.Partitions)}, err
}

// sampleKeys returns some keys that producers have sent to the topic's last partition.
func sampleKeys(ctx context.Context, c *client.Client, t client.Topic) (map[string]bool, error) {
	r, err := c.NewReader(ctx, t.Name,
		client.ReaderOptions{From: client.Earliest(), Partitions: []uint16{t.Partitions - 1}, StopAtEnd: true})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	keys := map[string]bool{}
	for range maxSampled {
		m, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if len(m.Key) > 0 && !m.Redriven {
			keys[string(m.Key)] = true
		}
	}
	return keys, nil
}

// hashesThatExplain returns the known hashes that put at least three quarters of keys into the last partition. Without
// keys, that is all of them.
func hashesThatExplain(keys map[string]bool, partitions uint16) (hashes []keyHash) {
	for _, hash := range knownHashes() {
		matches := 0
		for key := range keys {
			if hash([]byte(key), partitions) == partitions-1 {
				matches++
			}
		}
		if 4*matches >= 3*len(keys) {
			hashes = append(hashes, hash)
		}
	}
	return hashes
}

// partitionOf returns where to redrive a message that was stored in the partition was. It stays there if it has no key,
// or if no hash can have put it there, since its producer has then chosen the partition.
func (p partitioner) partitionOf(key []byte, was uint16) uint16 {
	if len(key) == 0 {
		return was
	}
	for _, hash := range p.hashes {
		for count := p.current; count >= p.first && count > was; count-- {
			if hash(key, count) == was {
				return hash(key, p.current)
			}
		}
	}
	return was
}

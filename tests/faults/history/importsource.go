package history

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const (
	importedPartitions = 2
	// A partition of the source starts with firstSourceEntries, and grows to maxSourceEntries.
	firstSourceEntries = 20
	maxSourceEntries   = 5000
	// sourceTimeMs is the timestamp of everything in the source.
	sourceTimeMs = 1_600_000_000_000
)

var gapLengths = []int64{1, 1, 1, 2, 7, 4097, 4097, importwire.MaxGap}

// importSource stands for a Kafka topic whose offsets have gaps. It grows as it is copied, and the seed decides how.
type importSource struct {
	mu         sync.Mutex
	partitions [importedPartitions]sourcePartition
}

type sourcePartition struct {
	dice
	index    int
	entries  []sourceEntry
	messages []check.Entry
	end      int64
}

// sourceEntry is a batch, or a gap that fits one entry.
type sourceEntry struct {
	importwire.Entry
	batch []byte
}

func newImportSource(seed uint64) *importSource {
	s := new(importSource)
	for i := range s.partitions {
		p := &s.partitions[i]
		p.dice, p.index = dice{rand.New(rand.NewPCG(seed, importDice+1+uint64(i)))}, i
		p.addGap(oneOf[int64](p.dice, 0, 37, 1<<32))
		p.growTo(firstSourceEntries)
	}
	return s
}

// from returns the entries of a partition from an offset on, after it has grown to have at least some more. The offset
// must be the beginning of an entry, or the end.
func (s *importSource) from(partition int, offset int64, more int) ([]sourceEntry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.partitions[partition]
	i, found := slices.BinarySearchFunc(p.entries, offset, func(e sourceEntry, offset int64) int {
		return cmp.Compare(e.Offset, offset)
	})
	if !found && offset != p.end {
		return nil, fmt.Errorf("imported partition %d ends at offset %d, where no entry ends", partition, offset)
	}
	p.growTo(min(i+more, maxSourceEntries))
	return p.entries[i:], nil
}

func (p *sourcePartition) growTo(entries int) {
	for len(p.entries) < entries {
		switch {
		case p.IntN(500) == 0:
			p.addGap(1 << 32)
		case p.chance(40):
			p.addGap(oneOf(p.dice, gapLengths...))
		default:
			p.addBatch(p.between(1, 5))
		}
	}
}

func (p *sourcePartition) addGap(length int64) {
	for ; length > 0; length -= importwire.MaxGap {
		e := importwire.Entry{Offset: p.end, TimeMs: sourceTimeMs, Gap: uint32(min(length, importwire.MaxGap))}
		p.entries, p.end = append(p.entries, sourceEntry{Entry: e}), p.end+int64(e.Gap)
	}
}

func (p *sourcePartition) addBatch(count int) {
	const lengthEnd, checksumEnd = 12, 21
	b := kmsg.RecordBatch{
		Magic: 2, ProducerID: -1, NumRecords: int32(count), LastOffsetDelta: int32(count - 1),
		FirstTimestamp: sourceTimeMs, MaxTimestamp: sourceTimeMs,
	}
	for i := range count {
		if count == 4 && i == 1 { // a hole
			b.NumRecords--
			continue
		}
		id := messageID(fmt.Sprint("i", p.index), len(p.messages))
		m := check.Entry{At: positionOf(p.index, p.end+int64(i)), Content: check.Content{
			Key: fmt.Sprint("k", p.IntN(12)), Value: id + ":" + filler(p.dice, oneOf(p.dice, 0, 20, 200)),
		}}
		r := kmsg.Record{OffsetDelta: int32(i), Key: []byte(m.Key), Value: []byte(m.Value)}
		r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
		b.Records, p.messages = r.AppendTo(b.Records), append(p.messages, m)
	}
	b.Length = int32(len(b.AppendTo(nil)) - lengthEnd)
	b.CRC = int32(crc32.Checksum(b.AppendTo(nil)[checksumEnd:], crc32.MakeTable(crc32.Castagnoli)))
	p.entries = append(p.entries, sourceEntry{importwire.Entry{Offset: p.end, TimeMs: sourceTimeMs}, b.AppendTo(nil)})
	p.end += int64(count)
}

// positionOf converts a Kafka offset.
func positionOf(partition int, offset int64) check.Position {
	return check.Position{Partition: partition, Sequence: uint64(offset) + 1}
}

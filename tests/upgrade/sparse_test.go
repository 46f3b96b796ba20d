package upgrade

import (
	"fmt"
	"slices"
	"strings"

	"github.com/klauspost/compress/snappy"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	// These are attributes of a Kafka batch.
	snappyCodec   = 2
	logAppendTime = 8

	// The message at offset n of a sparse batch has the timestamp sparseBaseMs + n.
	sparseBaseMs = 1_700_000_000_000
	// importedAppendMs is earlier than the time of the entry before it, so no record's own time can stand for it.
	importedAppendMs = 1_600_000_000_000
)

// sparseOffsets are the offsets of a sparse batch's messages. Each has its offset as its value.
var sparseOffsets = []int64{0, 2, 3, 6, 7}

// sparseBatches has the same batch with holes in two topics: in a segment of an imported one, and in a parcel of a
// compacted one. The imported topic then has a batch with Kafka's LogAppendTime.
type sparseBatches struct {
	shell
	imported, compacted string
}

// produceThinnedTopic creates the compacted topic of sparseBatches, with a batch that has no holes yet.
func produceThinnedTopic(d *deployment, prefix string) {
	topic := prefix + "-thinned"
	d.wantAPI("PUT /topics/" + topic + ` {"partitions":1,"settings":{"compact":true,"compact_max_lag_ms":1000}}`)
	produceKafka(d, nil, topic, 0, encodeOffsets([]int64{0, 1, 2, 3, 4, 5, 6, 7}))
}

// writeSparseBatches must follow produceThinnedTopic.
func writeSparseBatches(d *deployment, prefix string) state {
	s := &sparseBatches{shell{prefix}, prefix + "-holes", prefix + "-thinned"}
	topic := beginImport(d, prefix, "-holes")
	topic.sendEntry(d, importwire.Entry{}, encodeOffsets(sparseOffsets))
	topic.sendEntry(d, importwire.Entry{Offset: 8, TimeMs: importedAppendMs}, sealBatch(kmsg.RecordBatch{
		ProducerID: -1, Attributes: logAppendTime, FirstTimestamp: importedAppendMs, MaxTimestamp: importedAppendMs,
		NumRecords: 1, Records: appendRecord(nil, kmsg.Record{Value: []byte("8")}),
	}))
	await.True(d.t, "the batch is compacted", func() bool {
		return int(fetchBatch(d, s.compacted, 0).NumRecords) == len(sparseOffsets)
	})
	return s
}

// encodeOffsets returns a compressed batch with a message at each offset. A message has the key of the next of
// sparseOffsets, so compaction keeps only those.
func encodeOffsets(offsets []int64) []byte {
	var records []byte
	for _, offset := range offsets {
		key, _ := slices.BinarySearch(sparseOffsets, offset)
		records = appendRecord(records, kmsg.Record{
			OffsetDelta: int32(offset), TimestampDelta64: offset,
			Key: fmt.Append(nil, "a key that compresses well, ", key), Value: fmt.Append(nil, offset),
		})
	}
	last := offsets[len(offsets)-1]
	return sealBatch(kmsg.RecordBatch{
		ProducerID: -1, Attributes: snappyCodec, FirstTimestamp: sparseBaseMs, MaxTimestamp: sparseBaseMs + last,
		NumRecords: int32(len(offsets)), LastOffsetDelta: int32(last), Records: snappy.Encode(nil, records),
	})
}

// fetchBatch returns the batch of partition 0 that covers an offset.
func fetchBatch(d *deployment, topic string, offset int64) (b kmsg.RecordBatch) {
	d.t.Helper()
	check(d.t, b.ReadFrom(fetchKafka(d, topic, 0, offset).RecordBatches))
	return b
}

func (s *sparseBatches) verify(d *deployment) {
	last := sparseOffsets[len(sparseOffsets)-1]
	for _, topic := range []string{s.imported, s.compacted} {
		// Kafka consumers get a batch as it is stored, so this also shows that the data has a sparse one.
		b := fetchBatch(d, topic, 0)
		if b.FirstOffset != 0 || int(b.NumRecords) != len(sparseOffsets) || int64(b.LastOffsetDelta) != last {
			d.t.Fatalf("%s begins with a batch of %d messages at the offsets %d to %d, want %v", topic,
				b.NumRecords, b.FirstOffset, b.FirstOffset+int64(b.LastOffsetDelta), sparseOffsets)
		}
		// In the compacted topic, this lookup depends on the time bound in the parcel's row.
		if got := offsetAtTime(d, topic, sparseBaseMs+last); got != last {
			d.t.Errorf("a lookup by time in %s got offset %d, want %d", topic, got, last)
		}
	}
	if b := fetchBatch(d, s.imported, last+1); b.Attributes&logAppendTime == 0 || b.MaxTimestamp != importedAppendMs {
		d.t.Errorf("the last batch of %s has the attributes %#x and the time %d, want the LogAppendTime %d",
			s.imported, b.Attributes, b.MaxTimestamp, importedAppendMs)
	}
}

// finish has a native consumer group read each topic, for which the broker splits the batch. Sequences count from 1.
func (s *sparseBatches) finish(d *deployment) {
	var want strings.Builder
	for _, offset := range sparseOffsets {
		fmt.Fprintf(&want, "%d:%d\n", offset+1, offset)
	}
	const read = `sub %[1]s --group %[1]s --exit-empty --format %%s:%%v\n`
	s.want(d, fmt.Sprintf(read, s.compacted), want.String())
	s.want(d, fmt.Sprintf(read, s.imported), want.String()+"9:8\n")
}

package kafka

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// encodeSparse encodes messages with their offsets, as Kafka's compaction leaves them in a batch that began at base.
func encodeSparse(codec string, base int64, messages []message) []byte {
	return encode(codec, messages, func(b *kmsg.RecordBatch) {
		var body []byte
		for _, m := range messages {
			b.LastOffsetDelta = int32(m.offset - base)
			body = m.appendTo(body, b.FirstTimestamp, b.LastOffsetDelta)
		}
		b.Records = codecs[codec].compress(body)
	})
}

// fetchBatches returns the batches of topic "t" up to an offset, and their size.
func (c *testConn) fetchBatches(end int64) (list []kmsg.RecordBatch, size int) {
	c.t.Helper()
	for position := int64(0); position < end; {
		p := c.fetch(fetchRequest("t", position))[0]
		if len(p.RecordBatches) == 0 {
			c.t.Fatalf("offset %d: no batch, error %d", position, p.ErrorCode)
		}
		list, size = append(list, sparseBatches(c.t, p.RecordBatches)...), size+len(p.RecordBatches)
		position = list[len(list)-1].FirstOffset + int64(list[len(list)-1].LastOffsetDelta) + 1
	}
	return list, size
}

func hasHoles(b kmsg.RecordBatch) bool { return b.NumRecords <= b.LastOffsetDelta }

const accountsPerBatch = 200

// putAccounts publishes batches of JSON documents with 1,000 keys.
func (l *keyedLog) putAccounts(rng *rand.Rand, codec string, count int) {
	for range count {
		var pairs []string
		for range accountsPerBatch {
			id := rng.IntN(1000)
			pairs = append(pairs, fmt.Sprint(id), fmt.Sprintf(
				`{"account":%d,"status":"active","currency":"EUR","balance":%d}`, id, rng.IntN(1e5)))
		}
		l.put(codec, pairs...)
	}
}

// kafkaBytes returns the size that Kafka leaves: it compresses the survivors of each batch together.
func (l *keyedLog) kafkaBytes(codec string) (size int) {
	byBatch := map[int64][]message{}
	for _, offset := range l.survivors() {
		base := offset - offset%accountsPerBatch
		byBatch[base] = append(byBatch[base], l.published[offset])
	}
	for base, messages := range byBatch {
		size += len(encodeSparse(codec, base, messages))
	}
	return size
}

func TestCompaction_LeavesAboutAsManyBytesAsKafka(t *testing.T) {
	t.Parallel()
	for codec := range codecs {
		t.Run(codec, func(t *testing.T) {
			l, rng := startCompacted(t), rand.New(rand.NewPCG(1, 2))
			for _, count := range []int{15, 3} { // the second pass thins out what the first has left
				l.putAccounts(rng, codec, count)
				l.until("only the survivors remain", func() bool {
					s := l.stats()
					return s.UncompactedBytes == 0 && s.Survivors == uint64(len(l.survivors())) &&
						slices.Equal(l.fetchOffsets(0), l.survivors())
				})
				_, fetched := l.conn.fetchBatches(int64(len(l.published)))
				stored, kafka := int(l.stats().SurvivorBytes), l.kafkaBytes(codec)
				if max(stored, fetched) > kafka*5/4 {
					t.Errorf("%d bytes are stored and %d fetched, but Kafka has %d", stored, fetched, kafka)
				}
				l.want("the reader", l.read(client.Earliest()), l.survivors())
			}
		})
	}
}

// putSparse imports a batch that covers span offsets. Every third is a hole, and every fifth message has a tag.
func (l *importedLog) putSparse(codec string, span int64, padding int) {
	l.t.Helper()
	var messages []message
	for offset := l.end; offset < l.end+span; offset++ {
		if offset%3 == 0 && offset < l.end+span-1 {
			continue
		}
		headers := []kmsg.Header{{Key: "padding", Value: make([]byte, padding)}}
		if offset%5 == 0 {
			headers = append(headers, kmsg.Header{Key: batch.TagHeader, Value: []byte("fifth")})
		}
		key, value := fmt.Append(nil, "k", offset), fmt.Append(nil, offset)
		messages = append(messages, message{offset, l.timeMs + offset, key, value, headers})
		l.offsets = append(l.offsets, offset)
	}
	entry := importwire.Entry{Offset: l.end, TimeMs: l.timeMs}
	l.conn.expect(importRequest("t", entry, encodeSparse(codec, l.end, messages)))
	l.end += span
}

// work has a new group finish the messages at the offsets want. Each seventh offset is rejected.
func (l *importedLog) work(group, settings string, want []int64) {
	l.t.Helper()
	ctx, stop := context.WithCancel(l.ctx())
	defer stop()
	must(l.native.DeclareGroup(ctx, "t", group, client.GroupOptions{Settings: []byte(settings)}))
	c, done := must(l.native.NewConsumer(ctx, "t", group, client.ConsumerOptions{})), make(chan error, 1)
	var mu sync.Mutex
	var got []int64
	go func() {
		done <- c.Run(ctx, func(_ context.Context, m *client.Message) error {
			offset := l.offsetOf(m.Sequence, m.Value)
			mu.Lock()
			defer mu.Unlock()
			got = append(got, offset)
			if offset%7 == 0 {
				return client.ErrReject
			}
			return nil
		})
	}()
	l.awaitNoLag(group)
	stop()
	<-done
	_ = c.Close(l.ctx())
	l.want(group, slices.Compact(slices.Sorted(slices.Values(got))), want)

	letters := must(l.native.NewReader(l.ctx(), protocol.DLQPrefix+group, client.ReaderOptions{}))
	defer letters.Close()
	rejected := multiplesOf(7, want)
	got = make([]int64, len(rejected))
	for i := range got {
		must(fmt.Sscanf(string(must(letters.Next(l.ctx())).Key), "k%d", &got[i]))
	}
	l.want("the dead letters of "+group, slices.Sorted(slices.Values(got)), rejected)
}

func multiplesOf(n int64, offsets []int64) []int64 {
	return slices.DeleteFunc(slices.Clone(offsets), func(offset int64) bool { return offset%n != 0 })
}

// wantSparse checks every reader of what putSparse has imported. stage must be a new name.
func (l *importedLog) wantSparse(stage string) {
	l.t.Helper()
	const hole, after = 30, 31
	l.wantEverywhere(stage, l.offsets)
	l.work(stage+"-tagged", `{"tags":["fifth"]}`, multiplesOf(5, l.offsets))
	l.work(stage+"-by-key", `{"shared":true,"ordered":true}`, l.offsets)
	l.wantFound(fmt.Sprint("k", after), []int64{after})
	l.want("a lookup of a hole's time", []int64{l.conn.offset("t", l.timeMs+hole).Offset}, []int64{after})
	missing, err := l.native.Trace(l.ctx(), "t", 0, hole+1, client.TraceOptions{})
	present := must(l.native.Trace(l.ctx(), "t", 0, after+1, client.TraceOptions{}))
	if (!errors.Is(err, client.ErrNoSuchMessage) && !missing.Compacted) || present.Removed || present.Aborted ||
		present.Compacted {
		l.t.Errorf("%s: the traces are %+v (%v) and %+v", stage, missing, err, present)
	}
}

func TestSparse_EveryReaderGetsImportedMessages(t *testing.T) {
	l := startImport(t)
	noError(t, l.native.UpdateTopic(l.ctx(), "t", []byte(`{"index":true}`)))
	for _, codec := range []string{"zstd", "gzip", "none", "lz4", "snappy", "xerial"} {
		l.putSparse(codec, 100, 10)
	}
	l.gap(2)
	l.putSparse("zstd", 60, 30<<10) // more than one read converts
	if produced := l.stats().Produced; produced != uint64(len(l.offsets)) {
		t.Errorf("%d messages count as produced, want %d", produced, len(l.offsets))
	}
	l.wantSparse("tail")
	l.reopen()
	l.wantSparse("segments")

	l.deleteBefore(6) // a hole
	l.awaitStart(6)
	l.offsets = l.offsets[4:]
	l.wantSparse("purged")

	l.conn.expect(finishRequest("t", cleanupPolicyConfig, "compact", "max.compaction.lag.ms", "1"))
	await.True(t, "all is compacted", func() bool {
		s := l.stats().Compaction
		return s.UncompactedBytes == 0 && s.Passes > 0
	})
	if s := l.stats().Compaction; s.Survivors != uint64(len(l.offsets)) || s.Discarded != 0 {
		t.Errorf("%+v, want %d survivors and none discarded", s, len(l.offsets))
	}
	l.wantSparse("compacted")
}

func TestSparse_NoBatchIsSentFromAFile(t *testing.T) {
	l := startImport(t)
	for range 60 { // several times the tail
		l.putSparse("none", 4, 30<<10)
	}
	for i := range 2 { // the first reads verify the records, after which they may be sent from files too
		l.wantEverywhere(fmt.Sprint("group-", i), l.offsets)
	}
}

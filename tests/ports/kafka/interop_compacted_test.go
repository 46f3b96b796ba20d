//go:build interop

package kafka

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

var accountCodecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// publishAccounts fills a compacted topic that is named after its codec, and returns how many messages will survive:
// about a third. The last one has the key "end".
func (s *importSide) publishAccounts(topic string) (survivors int) {
	s.create(topic, map[string]*string{"cleanup.policy": new("compact"), "max.compaction.lag.ms": new("1000")})
	c := s.client(kgo.ProducerBatchCompression(accountCodecs[topic]), kgo.ManualFlushing())
	rng, keys := rand.New(rand.NewPCG(1, 1)), map[int]bool{}
	for range 100 {
		for range 300 {
			id := rng.IntN(10_000)
			keys[id] = true
			value := fmt.Appendf(nil, `{"account":%d,"status":"active","currency":"EUR","plan":"business",`+
				`"email":"user%[1]d@example.com","balance":%d}`, id, rng.IntN(1e6))
			c.Produce(s.ctx, &kgo.Record{Topic: topic, Key: fmt.Append(nil, id), Value: value}, nil)
		}
		check(s.t, c.Flush(s.ctx))
	}
	c.Produce(s.ctx, &kgo.Record{Topic: topic, Key: []byte("end"), Value: []byte("end")}, nil)
	check(s.t, c.Flush(s.ctx))
	return len(keys) + 1
}

// batchBytes counts the bytes of the batches that a consumer reads.
type batchBytes struct{ atomic.Int64 }

func (b *batchBytes) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	const headerLen = 61
	b.Add(int64(headerLen + m.CompressedBytes))
}

// awaitSurvivors returns a topic's messages and their fetched size, once there are n.
func (s *importSide) awaitSurvivors(topic, lastKey string, n int) (lines []string, size int64) {
	await.Equal(s.t, "the number of messages in "+topic, n, func() int {
		var fetched batchBytes
		lines = nil
		for _, r := range s.read(topic, lastKey, kgo.WithHooks(&fetched)) {
			lines = append(lines, fmt.Sprintf("Offset:%d\t%s", r.Offset, r.Value))
		}
		size = fetched.Load()
		return len(lines)
	})
	return lines, size
}

func TestSoakCompactedTopicsHaveAtMostTwiceKafkasBytes(t *testing.T) {
	t.Attr("report", "true")
	apache, err := jvm.StartKafka(t.Context(), t.TempDir(), map[string]string{
		"log.cleaner.backoff.ms": "200", "log.cleaner.dedupe.buffer.size": "2097152",
	})
	check(t, err)
	t.Cleanup(apache.Stop)
	java, err := jvm.Tool("org.apache.kafka.tools.consumer.ConsoleConsumer")
	check(t, err)
	kafka := newImportSide(t, apache.Addr)
	compacted, imported := newImportSide(t, startBroker(t, nil).addr), newImportSide(t, startBroker(t, nil).addr)

	var survivors int
	for topic := range accountCodecs {
		survivors = kafka.publishAccounts(topic)
		compacted.publishAccounts(topic)
	}
	// Kafka does not compact its newest segment. By the time that MortarMQ has compacted, a message begins a new one.
	for topic := range accountCodecs {
		compacted.awaitSurvivors(topic, "end", survivors)
		for _, side := range []*importSide{kafka, compacted} {
			last := &kgo.Record{Topic: topic, Key: []byte("last"), Value: []byte("last")}
			check(t, side.client().ProduceSync(side.ctx, last).FirstErr())
		}
	}
	survivors++
	for topic := range accountCodecs {
		kafka.awaitSurvivors(topic, "last", survivors)
	}
	awaitImportLog(t, newImportPage(t, kafka.addr, imported.addr).follow(), "caught up")

	var all []string
	for topic := range accountCodecs {
		want, theirs := kafka.awaitSurvivors(topic, "last", survivors)
		all = append(all, want...)
		for name, side := range map[string]*importSide{"compacted": compacted, "imported": imported} {
			got, ours := side.awaitSurvivors(topic, "last", survivors)
			t.Logf("%s, %s: %d bytes, and %d in Kafka", topic, name, ours, theirs)
			if !slices.Equal(got, want) || ours > 2*theirs {
				t.Errorf("%s, %s: the messages differ from Kafka's, or take too many bytes", topic, name)
			}
		}
	}
	slices.Sort(all)
	for _, side := range []*importSide{compacted, imported} {
		out, err := java.Output(side.ctx, "--bootstrap-server", side.addr, "--include", "[a-z4]+", "--from-beginning",
			"--max-messages", fmt.Sprint(len(all)), "--property", "print.offset=true")
		check(t, err)
		isNotice := func(line string) bool { return !strings.HasPrefix(line, "Offset:") }
		got := slices.DeleteFunc(strings.Split(out, "\n"), isNotice)
		slices.Sort(got)
		if !slices.Equal(got, all) {
			t.Errorf("the Java client read %d messages, which differ from Kafka's %d", len(got), len(all))
		}
	}
}

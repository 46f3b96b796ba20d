package kafka

import (
	"bytes"
	"io"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

func timed(times ...int64) (messages []message) {
	for _, ms := range times {
		messages = append(messages, message{time: ms, value: []byte("v")})
	}
	return messages
}

func (c *testConn) fetchAll(topic string) []message {
	c.t.Helper()
	return decode(c.t, c.fetch(fetchRequest(topic, 0))[0].RecordBatches)
}

func TestTimestamps_ComeBackAsSent(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	sent := [][]int64{{-1, -1}, {0, 0}, {0, -1}, {-1, 500, 0}, {0, 4000}, {3000, 0}}
	for _, times := range sent {
		c.store("t", encode("zstd", timed(times...)))
	}
	b.restart()
	c = b.dial()
	var got []int64
	for _, m := range c.fetchAll("t") {
		got = append(got, m.time)
	}
	if !slices.Equal(got, slices.Concat(sent...)) {
		t.Errorf("got %v", got)
	}
	for asked, want := range map[int64][2]int64{0: {2, 0}, 1: {7, 500}, 501: {10, 4000}, 4001: {-1, -1}, -3: {10, 4000}} {
		if p := c.offset("t", asked); [2]int64{p.Offset, p.Timestamp} != want {
			t.Errorf("time %d: offset %d at %d, want %v", asked, p.Offset, p.Timestamp, want)
		}
	}
}

func (c *testConn) setTimestampType(topic, value string) {
	c.t.Helper()
	req := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "message.timestamp.type", Value: &value}},
	}}}
	if code := ask[*kmsg.AlterConfigsResponse](c, req).Resources[0].ErrorCode; code != 0 {
		c.t.Fatalf("setting %s: error %d", value, code)
	}
}

func (c *testConn) produced(topic string, records []byte) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	return ask[*kmsg.ProduceResponse](c, produceRequest(topic, 0, records)).Topics[0].Partitions[0]
}

func TestLogAppendTime_AppliesToWhatIsStoredWhileItIsSet(t *testing.T) {
	b := startBroker(t, Options{})
	c, native := b.dial(), b.client()
	c.create("t", 1)
	if p := c.produced("t", encode("none", timed(7))); p.LogAppendTime != -1 {
		t.Errorf("with CreateTime the response has the time %d", p.LogAppendTime)
	}
	c.setTimestampType("t", "LogAppendTime")
	first := encode("gzip", timed(8, 9), from(1, 0, 0))
	appended := c.produced("t", first).LogAppendTime
	time.Sleep(2 * time.Millisecond)
	producer := must(native.NewProducer(b.ctx(), "t", client.ProducerOptions{}))
	must(producer.Send(b.ctx(), client.Record{Properties: client.Properties{Time: time.UnixMilli(10)}}))
	must(producer.Send(b.ctx(), client.Record{Value: []byte("single")}))
	if again := c.produced("t", first); again.LogAppendTime != appended || again.BaseOffset != 1 {
		t.Errorf("the duplicate got %+v, the original the time %d", again, appended)
	}
	var stored []int64
	for r := must(native.NewReader(b.ctx(), "t", client.ReaderOptions{})); len(stored) < 5; {
		stored = append(stored, must(r.Next(b.ctx())).StoredAt.UnixMilli())
	}
	// Each batch as its attributes and its latest time.
	expect := func(want ...[2]int64) {
		t.Helper()
		var got [][2]int64
		for _, b := range batches(t, c.fetch(fetchRequest("t", 0))[0].RecordBatches) {
			got = append(got, [2]int64{int64(b.Attributes), b.MaxTimestamp})
		}
		if !slices.Equal(got, want) || appended != stored[1] {
			t.Errorf("got %v, want %v; the response said %d", got, want, appended)
		}
	}
	expect([2]int64{0, 7}, [2]int64{9, stored[1]}, [2]int64{8, stored[3]}, [2]int64{8, stored[4]})
	for asked, want := range map[int64][2]int64{8: {1, appended}, appended + 1: {3, stored[3]}} {
		if p := c.offset("t", asked); [2]int64{p.Offset, p.Timestamp} != want {
			t.Errorf("time %d: offset %d at %d, want %v", asked, p.Offset, p.Timestamp, want)
		}
	}
	c.setTimestampType("t", "CreateTime")
	expect([2]int64{0, 7}, [2]int64{9, stored[1]}, [2]int64{0, 10}, [2]int64{0, stored[4]})
}

// zstdFrame is a frame of one uncompressed block that declares a window of 2^windowLog bytes.
func zstdFrame(raw []byte, windowLog byte) []byte {
	return append([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, (windowLog - 10) << 3, byte(len(raw))<<3 | 1, 0, 0}, raw...)
}

func lz4Frame(raw []byte, options ...lz4.Option) []byte {
	return stream(raw, func(w io.Writer) io.WriteCloser {
		z := lz4.NewWriter(w)
		return must(z, z.Apply(options...))
	})
}

func TestProduce_StoresOnlyFramesThatEveryConsumerReads(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	r := must(b.client().NewReader(b.ctx(), "t", client.ReaderOptions{}))
	skippable := []byte{0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 'x'}
	raw := batches(t, encode("none", values("hello")))[0].Records
	linkedHeader := []byte{0x04, 0x22, 0x4d, 0x18, 0x40, 0x40, 0xc0}
	linked := slices.Concat(linkedHeader, []byte{byte(len(raw)), 0, 0, 0x80}, raw, make([]byte, 4))
	if got := must(io.ReadAll(lz4.NewReader(bytes.NewReader(linked)))); !bytes.Equal(got, raw) {
		t.Fatal("the frame with linked blocks is not valid LZ4")
	}
	wideLater := slices.Concat(codecs["zstd"].compress(raw[:3]), skippable, zstdFrame(raw[3:], 27))
	for name, tc := range map[string]struct {
		codec  string
		body   []byte
		stored bool
	}{
		"every LZ4 option": {"lz4", lz4Frame(raw, lz4.BlockChecksumOption(true), lz4.SizeOption(uint64(len(raw)))), true},
		"linked blocks":    {"lz4", linked, false},
		"legacy frame":     {"lz4", lz4Frame(raw, lz4.LegacyOption(true)), false},
		"two frames":       {"lz4", slices.Concat(lz4Frame(raw[:3]), lz4Frame(raw[3:])), false},
		"skippable frame":  {"lz4", slices.Concat(skippable, lz4Frame(raw)), false},
		"no end mark":      {"lz4", bytes.TrimSuffix(lz4Frame(raw, lz4.ChecksumOption(false)), make([]byte, 4)), false},
		"level 20":         {"zstd", zstdFrame(raw, 25), true},
		"level 22":         {"zstd", zstdFrame(raw, 27), true},
		"wide later frame": {"zstd", wideLater, true},
		"cut frame":        {"zstd", zstdFrame(raw, 25)[:8], false},
	} {
		_, code := c.produce("t", encode(tc.codec, values("hello"), func(b *kmsg.RecordBatch) { b.Records = tc.body }))
		if (tc.stored && code != 0) || (!tc.stored && code != api.ErrUnknownServerError) {
			t.Errorf("%s: error %d", name, code)
		}
		if code == 0 && string(must(r.Next(b.ctx())).Value) != "hello" {
			t.Errorf("%s: a native reader got another value", name)
		}
	}
}

func TestExcessHeaders_ReachKafkaConsumersOnly(t *testing.T) {
	b := startBroker(t, Options{})
	c, native, ctx := b.dial(), b.client(), b.ctx()
	c.create("t", 1)
	trace := kmsg.Header{Key: "trace", Value: bytes.Repeat([]byte("at Main.run\n"), 50_000)}
	sent := []message{
		{0, 0, []byte("k"), []byte("large"), slices.Insert(slices.Clone(kafkaHeaders), 1, trace)},
		{1, 9, nil, []byte("small"), kafkaHeaders},
	}
	c.store("t", encode("lz4", sent))
	if got := c.fetchAll("t"); !reflect.DeepEqual(got, sent) {
		t.Error("a Kafka consumer got other messages than were sent")
	}
	expect := func(who string, p client.Properties) {
		t.Helper()
		if !reflect.DeepEqual(p.Headers, nativeHeaders) {
			t.Errorf("%s has %d headers", who, len(p.Headers))
		}
	}
	expect("a reader's message", must(must(native.NewReader(ctx, "t", client.ReaderOptions{})).Next(ctx)).Properties)
	once := client.ConsumerOptions{GroupSettings: []byte(`{"max_attempts":1}`)}
	m := receive(t, must(native.NewConsumer(ctx, "t", "g", once)))
	expect("a delivery", m.Properties())
	_ = m.Nack(protocol.NackRetryLater)
	r := awaitReader(t, native, "$dlq.g")
	expect("the dead letter", must(r.Next(ctx)).Properties)
}

func TestListOffsets_RefusesSpecialTimesThatItsVersionLacks(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	for version, timestamp := range map[int16]int64{6: maxTimestampQuery, 7: maxTimestampQuery - 1} {
		req := offsetRequest("missing", timestamp)
		req.Version = version
		code := ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0].ErrorCode
		if code != api.ErrUnsupportedVersion {
			t.Errorf("version %d: error %d", version, code)
		}
	}
}

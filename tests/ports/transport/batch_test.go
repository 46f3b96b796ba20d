package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// batchRig is a broker with a topic t of one partition, and a raw version 2 connection to it.
type batchRig struct {
	*harness.Daemon
	conn  *harness.Conn
	topic uint32
}

func startBatchRig(t *testing.T) *batchRig {
	d := site.Start(t, site.Options{Config: site.Config{
		"segment_max_bytes": 1 << 20, "tail_bytes": 1 << 20, "delivery_lease_ms": "1h",
		"scrub_bytes_per_second": 0, // damage is to be found by reads
	}}).Broker()
	conn, err := harness.DialV2(d.ClientAddr, "")
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	topic, err := conn.Declare("t", 1)
	check(t, err)
	return &batchRig{d, conn, uint32(topic.TopicID)}
}

func (r *batchRig) publish(value []byte) error {
	pub := protocol.PubBatch{TopicID: r.topic, Incarnation: protocol.UnknownIncarnation, Batch: value}
	_, err := r.conn.Request(protocol.OpPubBatch, pub.AppendFrame(nil))
	return err
}

func valueOf(sequence uint64) []byte { return fmt.Appendf(nil, "%0100d", sequence) }

// thousand returns a batch of the 1,000 messages from sequence first.
func thousand(first uint64, codec batch.Codec) []byte {
	var b batch.Builder
	for i := range uint64(1000) {
		b.Add(&batch.Message{Value: valueOf(first + i)})
	}
	return b.Finish(nil, codec)
}

// withField returns a copy of a batch with another 32-bit header field and a checksum that matches.
func withField(value []byte, offset int, field uint32) []byte {
	value = bytes.Clone(value)
	binary.BigEndian.PutUint32(value[offset:], field)
	const sum = batch.HeaderLen - 4
	binary.BigEndian.PutUint32(value[sum:], crc32.Checksum(slices.Concat(value[:sum], value[batch.HeaderLen:]), crc32.MakeTable(crc32.Castagnoli)))
	return value
}

func TestBatch_ABadOneIsRefusedAndNothingIsStored(t *testing.T) {
	t.Parallel()
	const count, rawLen = 2, 6 // offsets in the header
	plain, packed := thousand(1, batch.None), thousand(1, batch.Zstd)
	flipped := func(value []byte) []byte { return append(bytes.Clone(value[:len(value)-1]), ^value[len(value)-1]) }
	encoder, err := zstd.NewWriter(nil)
	check(t, err)
	bomb := slices.Concat(packed[:batch.HeaderLen], bytes.Repeat(encoder.EncodeAll(make([]byte, 1<<20), nil), 1<<10)) // 1 GiB of zeros
	r := startBatchRig(t)
	for name, c := range map[string]struct {
		value []byte
		code  protocol.ErrorCode
		text  string
	}{
		"bad checksum":             {flipped(plain), protocol.CodeBadBatch, "checksum"},
		"bad checksum, compressed": {flipped(packed), protocol.CodeBadBatch, "checksum"},
		"count too high":           {withField(plain, count, 1001), protocol.CodeBadBatch, "count is 1001"},
		"count too low":            {withField(packed, count, 999), protocol.CodeBadBatch, "count is 999"},
		"count over the limit":     {withField(plain, count, 1<<31), protocol.CodeBatchTooLarge, "the limit is 65535"},
		"declared bomb":            {withField(bomb, rawLen, 1<<30), protocol.CodeBatchTooLarge, fmt.Sprint("the limit is ", batch.MaxLen)},
		"hidden bomb":              {withField(bomb, rawLen, 4<<20), protocol.CodeBadBatch, "does not decompress to raw_len"},
		"empty":                    {nil, protocol.CodeBadBatch, "header"},
	} {
		if err := r.publish(c.value); !errors.Is(err, c.code) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v", name, err)
		}
	}
	check(t, r.publish(packed)) // on the same connection
	if n, err := r.Stored("t"); err != nil || n != 1000 {
		t.Errorf("%d messages are stored, want only the good batch (error: %v)", n, err)
	}
}

func TestBatch_OneNackInAThousandRedeliversOneMessage(t *testing.T) {
	t.Parallel()
	r, ctx := startBatchRig(t), site.Context(t)
	k, err := site.Dial(t, r.ClientAddr).NewConsumer(ctx, "t", "g",
		client.ConsumerOptions{CreditCount: 2000, GroupSettings: []byte(`{"retry":[10]}`)})
	check(t, err)
	for i, codec := range []batch.Codec{batch.None, batch.Snappy, batch.Zstd} {
		first := uint64(1 + 1000*i)
		failing := first + 500
		check(t, r.publish(thousand(first, codec)))
		seen := map[uint64]uint16{}
		for range 1001 {
			m := site.Receive(t, k)
			if seen[m.Sequence]++; m.Attempt != seen[m.Sequence] || m.Sequence < first || !bytes.Equal(m.Value, valueOf(m.Sequence)) {
				t.Fatalf("%v: message %d, attempt %d: %q", codec, m.Sequence, m.Attempt, m.Value)
			}
			if m.Sequence == failing && m.Attempt == 1 {
				check(t, m.Nack(protocol.NackRetryNow))
			} else {
				check(t, m.Ack())
			}
		}
		if len(seen) != 1000 || seen[failing] != 2 {
			t.Errorf("%v: %d distinct messages, the failed one %d times", codec, len(seen), seen[failing])
		}
	}
	check(t, k.Close(ctx))
	if acked, retries := r.metric(t, "mortarmq_group_acknowledged_total"), r.metric(t, "mortarmq_group_retries_total"); acked != 3000 || retries != 3 {
		t.Errorf("%v acknowledged and %v retries, want 3000 and 3", acked, retries)
	}
}

// metric returns the first sample whose name and labels start with prefix.
func (r *batchRig) metric(t *testing.T, prefix string) float64 {
	t.Helper()
	resp, err := http.Get("http://" + r.AdminAddr + "/metrics")
	check(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	check(t, err)
	m := regexp.MustCompile(`\n` + regexp.QuoteMeta(prefix) + `\S* (\S+)`).FindSubmatch(body)
	if m == nil {
		t.Fatalf("no metric %s", prefix)
	}
	value, err := strconv.ParseFloat(string(m[1]), 64)
	check(t, err)
	return value
}

func TestBatch_PropertiesSurviveRetryAndDeadLetter(t *testing.T) {
	t.Parallel()
	r, ctx := startBatchRig(t), site.Context(t)
	c := site.Dial(t, r.ClientAddr)
	records := []client.Record{
		{Key: []byte("k"), Value: valueOf(1), Properties: client.Properties{
			Tag: "paid", ID: "order-1", Time: time.UnixMilli(1_700_000_000_123),
			Headers: []client.Header{{Name: "trace", Value: bytes.Repeat([]byte{0, 0xff}, 1000)}, {Name: "trace"}, {Name: "é", Value: []byte{}}},
		}},
		{Value: valueOf(2)},
		{Value: valueOf(3), Properties: client.Properties{Tag: "refunded", EmptyKey: true}},
	}
	publishAll(t, c, records, client.CompressionZstd)
	require := func(m *client.Message, sequence uint64, value []byte) {
		t.Helper()
		if want := records[sequence-1]; !bytes.Equal(m.Key, want.Key) || !bytes.Equal(value, want.Value) || !reflect.DeepEqual(m.Properties(), want.Properties) {
			t.Errorf("%s, message %d, attempt %d: key %q, value %q, %+v", m.Topic, sequence, m.Attempt, m.Key, value, m.Properties())
		}
	}
	k, err := c.NewConsumer(ctx, "t", "g", client.ConsumerOptions{GroupSettings: []byte(`{"max_attempts":3,"retry":[10]}`)})
	check(t, err)
	for range 3 * len(records) {
		m := site.Receive(t, k)
		require(m, m.Sequence, m.Value)
		check(t, m.Nack(protocol.NackRetryNow))
	}
	await.Equal(t, "all messages are dead-lettered", float64(len(records)), func() float64 {
		return r.metric(t, "mortarmq_group_dlq_total")
	})
	dead, err := c.NewConsumer(ctx, protocol.DLQPrefix+"g", "inspect", client.ConsumerOptions{})
	check(t, err)
	for range records {
		m := site.Receive(t, dead)
		var envelope deadletter.Envelope
		value, err := envelope.Decode(m.Value)
		check(t, err)
		require(m, envelope.Sequence, value)
		check(t, m.Ack())
	}
}

// A segment qualifies for sendfile once it is sealed, out of the tail cache and in the page cache, so the test reads until that happens.
func TestBatch_AWarmBacklogLeavesBySendfile(t *testing.T) {
	t.Parallel()
	const count = 80_000
	r, ctx := startBatchRig(t), site.Context(t)
	for first := uint64(1); first < count; first += 1000 {
		check(t, r.publish(thousand(first, batch.None)))
	}
	for ; r.metric(t, `mortarmq_network_path_bytes_total{path="sendfile"}`) == 0; time.Sleep(100 * time.Millisecond) {
		check(t, ctx.Err())
		fetch := protocol.Fetch{TopicID: r.topic, Incarnation: protocol.UnknownIncarnation, Position: 1, MaxBytes: 1 << 20, WaitMs: 5000}
		for fetch.Position <= count {
			_, err := r.conn.Request(protocol.OpFetch, fetch.AppendFrame(nil))
			check(t, err)
			if !r.conn.Buffered() {
				t.Fatalf("no records from sequence %d", fetch.Position)
			}
			frame, err := r.conn.Next()
			var records protocol.Records
			check(t, errors.Join(err, records.Decode(frame.Payload)))
			var m batch.Scanner
			for m.Reset(records.Records); m.Next(); fetch.Position++ {
				if m.Sequence != fetch.Position || !bytes.Equal(m.Value, valueOf(m.Sequence)) {
					t.Fatalf("message %d: got %d, %q", fetch.Position, m.Sequence, m.Value)
				}
			}
			check(t, m.Err())
		}
	}
}

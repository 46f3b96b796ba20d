package kafka

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/native"
)

// testBroker is a real engine behind both listeners.
type testBroker struct {
	t      *testing.T
	dir    string
	opts   Options
	engine *engine.Engine
	kafka  *Server
	native *native.Server
	// maxLevel limits the feature level unless it is 0.
	maxLevel uint16
	// spaceReserve makes the disk count as full if it exceeds the free space.
	spaceReserve int64
	// distort changes what the Kafka listener is told about the node's role.
	distort atomic.Pointer[func(*engine.View)]
}

func (b *testBroker) View() engine.View {
	v := b.engine.View()
	if f := b.distort.Load(); f != nil {
		(*f)(&v)
	}
	return v
}

type nativeHandler struct{ *engine.Engine }

func (h nativeHandler) NewIngress() native.Ingress { return h.Engine.NewIngress() }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func startBroker(t *testing.T, o Options) *testBroker {
	t.Parallel()
	b := &testBroker{t: t, dir: t.TempDir(), opts: o}
	b.start()
	t.Cleanup(b.stop)
	return b
}

func (b *testBroker) start() {
	log := slog.New(slog.DiscardHandler)
	eo := engine.DefaultOptions(b.dir)
	eo.Logger, eo.JournalFileBytes, eo.MemoryBytes, eo.TailBytes, eo.SegmentMaxBytes = log, 4<<20, 96<<20, 1<<20, 256<<10
	eo.MaxFeatureLevel, eo.SpaceReserve = b.maxLevel, b.spaceReserve
	eo.RetentionEvery = 20 * time.Millisecond
	b.engine = must(engine.Open(eo))
	b.native = must(native.New(native.Options{Addr: "127.0.0.1:0", Handler: nativeHandler{b.engine}, Logger: log}))
	if err := b.native.Start(context.Background()); err != nil {
		b.t.Fatal(err)
	}
	o := b.opts
	o.Queues = fullQueues{}
	o.Addr, o.Broker, o.Logger = "127.0.0.1:0", b, log
	if o.Access == nil {
		o.Access = access.New(access.Options{Logger: log})
	}
	b.kafka = must(Listen(o))
}

func (b *testBroker) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	for _, err := range []error{b.kafka.Shutdown(ctx), b.native.Shutdown(ctx), b.engine.Close(ctx)} {
		if err != nil {
			b.t.Error(err)
		}
	}
	m := b.kafka.memory
	for kind := range budgetKindCount {
		if u := b.usage(kind); u.Used != 0 || u.Waiting != 0 {
			b.t.Errorf("a memory budget was not given back: %+v", u)
		}
	}
	if n := m.borrowedReadCount.Load(); n != 0 {
		b.t.Errorf("%d reads were not given back to the engine", n)
	}
}

func (b *testBroker) restart() {
	b.stop()
	b.start()
}

func (b *testBroker) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	b.t.Cleanup(cancel)
	return ctx
}

func (b *testBroker) client() *client.Client {
	c := must(client.Dial(b.ctx(), b.native.Addr().String(), client.WithLogger(slog.New(slog.DiscardHandler))))
	b.t.Cleanup(func() { _ = c.Close() })
	return c
}

// testConn is a Kafka client that sends exactly what it is told to.
type testConn struct {
	net.Conn
	t              *testing.T
	sent, received int32
}

func (b *testBroker) dial() *testConn {
	nc := must(net.Dial("tcp", b.kafka.Addr().String()))
	b.t.Cleanup(func() { _ = nc.Close() })
	return &testConn{Conn: nc, t: b.t}
}

// Read and Write each have their own deadline, which detects a hung broker without limiting how long a test takes.
func (c *testConn) Read(p []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(await.Limit))
	return c.Conn.Read(p)
}

func (c *testConn) Write(p []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(await.Limit))
	return c.Conn.Write(p)
}

func (c *testConn) frame(req kmsg.Request) []byte {
	c.sent++
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, req, c.sent)
}

func (c *testConn) send(req kmsg.Request) { must(c.Write(c.frame(req))) }

func (c *testConn) receive(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	var size uint32
	if err := binary.Read(c, be, &size); err != nil {
		c.t.Fatalf("no response to %s v%d: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	body := make([]byte, size)
	must(io.ReadFull(c, body))
	c.received++
	if int32(be.Uint32(body)) != c.received {
		c.t.Fatalf("response %d came in place of %d", be.Uint32(body), c.received)
	}
	resp := req.ResponseKind()
	if body = body[4:]; resp.IsFlexible() && req.Key() != int16(kmsg.ApiVersions) {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		c.t.Fatalf("%s v%d: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	return resp
}

func ask[R kmsg.Response](c *testConn, req kmsg.Request) R {
	c.t.Helper()
	c.send(req)
	return c.receive(req).(R)
}

// expectClosed fails unless the broker closes the connection without another byte.
func (c *testConn) expectClosed(why string) {
	c.t.Helper()
	n, err := c.Read(make([]byte, 1))
	if timeout, ok := err.(net.Error); n > 0 || (ok && timeout.Timeout()) { //nolint:errorlint // Read does not wrap it
		c.t.Errorf("%s: the connection stayed open (%d bytes, %v)", why, n, err)
	}
}

func createRequest(name string, partitions int32, configs ...string) *kmsg.CreateTopicsRequest {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: 1}
	for i := 0; i < len(configs); i += 2 {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: configs[i], Value: &configs[i+1]})
	}
	return &kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{t}}
}

func (c *testConn) create(name string, partitions int32, configs ...string) {
	c.t.Helper()
	if t := ask[*kmsg.CreateTopicsResponse](c, createRequest(name, partitions, configs...)).Topics[0]; t.ErrorCode != 0 {
		c.t.Fatalf("creating %s: error %d", name, t.ErrorCode)
	}
}

// message is a record as a Kafka client sees it.
type message struct {
	offset, time int64
	key, value   []byte
	headers      []kmsg.Header
}

func (m message) appendTo(body []byte, baseTime int64, offsetDelta int32) []byte {
	r := kmsg.Record{
		TimestampDelta64: m.time - baseTime, OffsetDelta: offsetDelta, Key: m.key, Value: m.value, Headers: m.headers,
	}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	return r.AppendTo(body)
}

func values(list ...string) (messages []message) {
	for _, v := range list {
		messages = append(messages, message{time: 1000, value: []byte(v)})
	}
	return messages
}

// codecs are written with the libraries directly, independently of package batch.
var codecs = map[string]struct {
	id       int16
	compress func([]byte) []byte
}{
	"none":   {0, func(b []byte) []byte { return b }},
	"gzip":   {1, func(b []byte) []byte { return stream(b, func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) }) }},
	"snappy": {2, func(b []byte) []byte { return snappy.Encode(nil, b) }},
	"xerial": {2, func(b []byte) []byte { return xerial.Encode(nil, b) }},
	"lz4":    {3, func(b []byte) []byte { return stream(b, func(w io.Writer) io.WriteCloser { return lz4.NewWriter(w) }) }},
	"zstd": {4, func(b []byte) []byte {
		return stream(b, func(w io.Writer) io.WriteCloser { return must(zstd.NewWriter(w)) })
	}},
}

func stream(raw []byte, open func(io.Writer) io.WriteCloser) []byte {
	var out bytes.Buffer
	w := open(&out)
	must(w.Write(raw))
	_ = w.Close()
	return out.Bytes()
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func encode(codec string, messages []message, edits ...func(*kmsg.RecordBatch)) []byte {
	var body []byte
	for i, m := range messages {
		body = m.appendTo(body, messages[0].time, int32(i))
	}
	b := kmsg.RecordBatch{
		Magic: 2, Attributes: codecs[codec].id, LastOffsetDelta: int32(len(messages) - 1), FirstTimestamp: messages[0].time, MaxTimestamp: -1,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: int32(len(messages)), Records: codecs[codec].compress(body),
	}
	for _, edit := range edits {
		edit(&b)
	}
	b.Length = int32(49 + len(b.Records))
	out := b.AppendTo(nil)
	be.PutUint32(out[17:], crc32.Checksum(out[21:], castagnoli))
	return out
}

func from(producer int64, epoch int16, sequence int32) func(*kmsg.RecordBatch) {
	return func(b *kmsg.RecordBatch) { b.ProducerID, b.ProducerEpoch, b.FirstSequence = producer, epoch, sequence }
}

// batches splits and verifies the records of a Fetch response.
func batches(t *testing.T, records []byte) []kmsg.RecordBatch {
	t.Helper()
	list := sparseBatches(t, records)
	for _, b := range list {
		if hasHoles(b) {
			t.Fatalf("the batch at offset %d has holes", b.FirstOffset)
		}
	}
	return list
}

// sparseBatches is batches for a topic whose batches may have holes.
func sparseBatches(t *testing.T, records []byte) (list []kmsg.RecordBatch) {
	t.Helper()
	for len(records) > 0 {
		var b kmsg.RecordBatch
		if err := b.ReadFrom(records); err != nil || uint32(b.CRC) != crc32.Checksum(records[21:12+b.Length], castagnoli) || b.LastOffsetDelta < b.NumRecords-1 {
			t.Fatalf("bad batch at offset %d: %v", b.FirstOffset, err)
		}
		list, records = append(list, b), records[12+b.Length:]
	}
	return list
}

var decompressor = kgo.DefaultDecompressor()

// decode returns the messages of a Fetch response.
func decode(t *testing.T, records []byte) (messages []message) {
	t.Helper()
	for _, b := range sparseBatches(t, records) {
		const codecMask = 7
		body := must(decompressor.Decompress(b.Records, kgo.CompressionCodecType(b.Attributes&codecMask)))
		for range b.NumRecords {
			var r kmsg.Record
			length, n := binary.Varint(body)
			if err := r.ReadFrom(body[:n+int(length)]); err != nil {
				t.Fatal(err)
			}
			body = body[n+int(length):]
			messages = append(messages, message{b.FirstOffset + int64(r.OffsetDelta), b.FirstTimestamp + r.TimestampDelta64, r.Key, r.Value, r.Headers})
		}
		if last := messages[len(messages)-1].offset; last != b.FirstOffset+int64(b.LastOffsetDelta) {
			t.Fatalf("the batch at offset %d does not end with its last message, %d", b.FirstOffset, last)
		}
	}
	return messages
}

func produceRequest(topic string, partition int32, records []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Version: 9, Acks: -1, Topics: []kmsg.ProduceRequestTopic{{
		Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: records}},
	}}}
}

func (c *testConn) produce(topic string, records []byte) (offset int64, code int16) {
	c.t.Helper()
	p := ask[*kmsg.ProduceResponse](c, produceRequest(topic, 0, records)).Topics[0].Partitions[0]
	return p.BaseOffset, p.ErrorCode
}

func (c *testConn) store(topic string, records []byte) int64 {
	c.t.Helper()
	offset, code := c.produce(topic, records)
	if code != 0 {
		c.t.Fatalf("producing to %s: error %d", topic, code)
	}
	return offset
}

// fetchRequest reads partition i from offsets[i], without waiting.
func fetchRequest(topic string, offsets ...int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MinBytes, req.Topics = 12, 1, []kmsg.FetchRequestTopic{{Topic: topic}}
	for i, offset := range offsets {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = int32(i), offset, 1<<20
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

func (c *testConn) fetch(req *kmsg.FetchRequest) []kmsg.FetchResponseTopicPartition {
	c.t.Helper()
	return ask[*kmsg.FetchResponse](c, req).Topics[0].Partitions
}

func offsetRequest(topic string, timestamp int64) *kmsg.ListOffsetsRequest {
	return &kmsg.ListOffsetsRequest{Version: 7, Topics: []kmsg.ListOffsetsRequestTopic{{
		Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: timestamp}},
	}}}
}

func (c *testConn) offset(topic string, timestamp int64) kmsg.ListOffsetsResponseTopicPartition {
	c.t.Helper()
	return ask[*kmsg.ListOffsetsResponse](c, offsetRequest(topic, timestamp)).Topics[0].Partitions[0]
}

func metadataRequest(topic string) *kmsg.MetadataRequest {
	return &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
}

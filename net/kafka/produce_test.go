package kafka

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestProduce_EveryCodecIsStoredUnchangedAndReadNatively(t *testing.T) {
	b := startBroker(t, Options{})
	c, native := b.dial(), b.client()
	text := bytes.Repeat([]byte("compressible "), 8000) // several xerial blocks
	for codec := range codecs {
		c.create(codec, 1)
		records := encode(codec, []message{{time: 7, value: text}, {time: 9, value: []byte(codec)}, {time: 8}})
		sent := batches(t, records)[0]
		c.store(codec, records)
		got := batches(t, c.fetch(fetchRequest(codec, 1))[0].RecordBatches)
		if len(got) != 1 || !bytes.Equal(got[0].Records, sent.Records) || got[0].Attributes != sent.Attributes || got[0].MaxTimestamp != 9 {
			t.Errorf("%s: the fetched batch differs from the produced one", codec)
		}
		r := must(native.NewReader(b.ctx(), codec, client.ReaderOptions{}))
		for _, want := range [][]byte{text, []byte(codec), nil} {
			if m := must(r.Next(b.ctx())); !bytes.Equal(m.Value, want) {
				t.Errorf("%s: a native reader got %d bytes, want %d", codec, len(m.Value), len(want))
			}
		}
		_ = r.Close()
	}
}

func TestProduce_RefusesBadBatchesAndStoresNothing(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	must(b.client().Declare(b.ctx(), "t", client.DeclareOptions{Partitions: 1}))
	c.create("small", 1, maxMessageBytesConfig, "100")
	good := encode("none", values("a", "b"))
	edited := func(edit func(*kmsg.RecordBatch)) []byte { return encode("none", values("a", "b"), edit) }
	flipped := bytes.Clone(good)
	flipped[len(flipped)-2] ^= 1
	type refused struct {
		topic   string
		records []byte
		code    int16
	}
	cases := map[string]refused{
		"unknown topic":     {"other", good, api.ErrUnknownTopicOrPartition},
		"system topic":      {"$dlq.g", good, api.ErrUnknownTopicOrPartition},
		"null records":      {"t", nil, api.ErrInvalidRecord},
		"truncated":         {"t", good[:len(good)-1], api.ErrInvalidRecord},
		"flipped bit":       {"t", flipped, api.ErrCorruptMessage},
		"not gzip":          {"t", edited(func(b *kmsg.RecordBatch) { b.Attributes = 1 }), api.ErrUnknownServerError},
		"unknown codec":     {"t", edited(func(b *kmsg.RecordBatch) { b.Attributes = 6 }), api.ErrUnknownServerError},
		"two batches":       {"t", slices.Concat(good, good), api.ErrInvalidRecord},
		"old format":        {"t", edited(func(b *kmsg.RecordBatch) { b.Magic = 1 }), api.ErrInvalidRecord},
		"unknown format":    {"t", edited(func(b *kmsg.RecordBatch) { b.Magic = 3 }), api.ErrCorruptMessage},
		"transactional":     {"t", edited(func(b *kmsg.RecordBatch) { b.Attributes = 0x10 }), api.ErrInvalidRecord},
		"control":           {"t", edited(func(b *kmsg.RecordBatch) { b.Attributes = 0x20 }), api.ErrInvalidRecord},
		"count too high":    {"t", edited(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 3, 2 }), api.ErrInvalidRecord},
		"count too low":     {"t", edited(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 1, 0 }), api.ErrInvalidRecord},
		"no records":        {"t", edited(func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta, b.Records = 0, -1, nil }), api.ErrInvalidRecord},
		"wrong last delta":  {"t", edited(func(b *kmsg.RecordBatch) { b.LastOffsetDelta = 5 }), api.ErrInvalidRecord},
		"no sequence":       {"t", edited(from(1, 0, -1)), api.ErrInvalidRecord},
		"long key":          {"t", encode("none", []message{{key: make([]byte, 256)}}), api.ErrInvalidRecord},
		"max.message.bytes": {"small", encode("none", []message{{value: make([]byte, 100)}}), api.ErrMessageTooLarge},
	}
	zeros := make([]byte, 17<<20)
	for codec, k := range codecs {
		cases[codec+" above 16 MiB"] = refused{"t", encode(codec, values("a"), func(b *kmsg.RecordBatch) { b.Records = k.compress(zeros) }), api.ErrMessageTooLarge}
	}
	for name, tc := range cases {
		if offset, code := c.produce(tc.topic, tc.records); code != tc.code || offset != -1 {
			t.Errorf("%s: offset %d and error %d, want -1 and %d", name, offset, code, tc.code)
		}
	}
	for code, edit := range map[int16]func(*kmsg.ProduceRequest){
		api.ErrInvalidRequiredAcks: func(r *kmsg.ProduceRequest) { r.Acks = 2 },
		api.ErrTransactionalIDAuthorizationFailed: func(r *kmsg.ProduceRequest) {
			r.Topics[0].Partitions[0].Records = encode("none", values("a"), from(1, 0, 0), transactional)
		},
		api.ErrUnknownTopicOrPartition: func(r *kmsg.ProduceRequest) { r.Topics[0].Partitions[0].Partition = 1 << 16 },
	} {
		req := produceRequest("t", 0, good)
		edit(req)
		if ask[*kmsg.ProduceResponse](c, req).Topics[0].Partitions[0].ErrorCode != code {
			t.Errorf("no error %d", code)
		}
	}
	if offset := c.store("t", good); offset != 0 {
		t.Errorf("the first good batch got offset %d", offset)
	}
}

func TestProduce_BoundsDecompressionPerRequest(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 1)
	req := produceRequest("t", 0, encode("zstd", []message{{value: make([]byte, 15<<20)}}))
	req.Topics[0].Partitions = slices.Repeat(req.Topics[0].Partitions, 2000)
	for i, p := range ask[*kmsg.ProduceResponse](c, req).Topics[0].Partitions {
		if fits := i < maxInflatedBytes/(15<<20); (fits && p.ErrorCode != 0) || (!fits && p.ErrorCode != api.ErrMessageTooLarge) {
			t.Fatalf("batch %d: error %d", i, p.ErrorCode)
		}
	}
}

func TestProduce_PipelinedResponsesKeepTheirOrder(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 1)
	var frames []byte
	var requests []*kmsg.ProduceRequest
	for i := range 3 * maxPipelinedRequests {
		req := produceRequest([]string{"t", "t", "missing"}[i%3], 0, encode("none", values(fmt.Sprint(i))))
		req.Version = int16(3 + i%7)
		frames, requests = append(frames, c.frame(req)...), append(requests, req)
	}
	latest := offsetRequest("t", latestOffsetQuery)
	must(c.Write(append(frames, c.frame(latest)...)))
	for i, req := range requests {
		want := int64(i - i/3)
		if i%3 == 2 {
			want = -1
		}
		if got := c.receive(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].BaseOffset; got != want {
			t.Fatalf("request %d got offset %d, want %d", i, got, want)
		}
	}
	if got := c.receive(latest).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset; got != 2*maxPipelinedRequests {
		t.Errorf("a request behind the publishes saw the end at %d", got)
	}
}

func TestProduce_WithoutAcksIsSilentAndAnErrorCloses(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 1)
	req := produceRequest("t", 0, encode("none", values("a")))
	req.Acks = 0
	c.send(req)
	c.received++
	if end := c.offset("t", latestOffsetQuery).Offset; end != 1 {
		t.Errorf("the end is at %d", end)
	}
	req.Topics[0].Topic = "missing"
	c.send(req)
	c.expectClosed("a refused publish")
}

func TestProduce_IdempotenceSurvivesRestarts(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	id := ask[*kmsg.InitProducerIDResponse](c, &kmsg.InitProducerIDRequest{Version: 4}).ProducerID
	const wrapped = 0 // also a valid id
	for i, step := range []struct {
		restart  bool
		producer int64
		epoch    int16
		sequence int32
		offset   int64
		code     int16
	}{
		{false, id, 0, 0, 0, 0},
		{false, wrapped, 0, math.MaxInt32, 2, 0}, // an unknown producer may start anywhere
		{false, id, 0, 2, 4, 0},
		{false, id, 0, 0, 0, 0},
		{false, id, 0, 6, -1, api.ErrOutOfOrderSequenceNumber},
		{false, id, 0, 3, -1, api.ErrOutOfOrderSequenceNumber},
		{false, wrapped, 0, 1, 6, 0},
		{true, id, 0, 2, 4, 0},
		{false, wrapped, 0, math.MaxInt32, 2, 0},
		{false, wrapped, 0, math.MaxInt32 - 2, -1, api.ErrOutOfOrderSequenceNumber},
		{false, id, 1, 4, -1, api.ErrOutOfOrderSequenceNumber},
		{false, id, 1, 0, 8, 0},
		{false, id, 0, 4, -1, api.ErrInvalidProducerEpoch},
		{true, id, 1, 0, 8, 0},
		{false, id, 0, 4, -1, api.ErrInvalidProducerEpoch},
		{false, id, 1, 2, 10, 0},
	} {
		if step.restart {
			b.restart()
			c = b.dial()
		}
		if offset, code := c.produce("t", encode("none", values("a", "b"), from(step.producer, step.epoch, step.sequence))); offset != step.offset || code != step.code {
			t.Fatalf("step %d: offset %d and error %d, want %d and %d", i, offset, code, step.offset, step.code)
		}
	}
}

func TestProduce_StalledHugeRequestsDoNotHoldUpOthers(t *testing.T) {
	b := startBroker(t, Options{transferCheckInterval: time.Hour})
	c := b.dial()
	c.create("t", 1)
	for range 3 {
		must(b.dial().Write(announced(maxProduceBytes, kmsg.Produce, 8)))
	}
	await.True(t, "the budget is used up", func() bool { return b.usage(forHugeRequests).Waiting == 1 })
	c.store("t", encode("none", []message{{value: make([]byte, 500_000)}}))
	if b.usage(forHugeRequests).Waiting != 1 {
		t.Error("the publish was served only after the stalled requests had timed out")
	}
}

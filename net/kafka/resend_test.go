package kafka

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func sequenced(sequence int32, count int) []byte {
	return encode("none", slices.Repeat(values("a"), count), from(5, 0, sequence))
}

func TestProduce_OnlyTheLastFiveBatchesAreDuplicates(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	for i := range int32(10) {
		c.store("t", sequenced(2*i, 2))
	}
	for _, when := range []string{"at first", "after a restart"} {
		for sequence := range int32(20) {
			for count := 1; count <= 4; count++ {
				wantOffset, wantCode := int64(-1), api.ErrOutOfOrderSequenceNumber
				if sequence >= 10 && sequence%2 == 0 && count == 2 {
					wantOffset, wantCode = int64(sequence), 0
				}
				if offset, code := c.produce("t", sequenced(sequence, count)); offset != wantOffset || code != wantCode {
					t.Errorf("%s, %d from sequence %d: offset %d and error %d", when, count, sequence, offset, code)
				}
			}
		}
		b.restart()
		c = b.dial()
	}
	if offset := c.store("t", sequenced(20, 1)); offset != 20 {
		t.Errorf("the next batch got offset %d", offset)
	}
}

func TestProduce_SequenceBeforeAProducersFirstIsNotConfirmed(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	c.store("t", sequenced(1, 1))
	if _, code := b.dial().produce("t", sequenced(0, 1)); code != api.ErrOutOfOrderSequenceNumber {
		t.Errorf("error %d", code)
	}
}

func TestProduce_RefusedFirstBatchDoesNotBlockItsSuccessors(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	corrupt := sequenced(0, 1)
	corrupt[len(corrupt)-2] ^= 1
	for topic, first := range map[string][]byte{
		"too-large":  sequenced(0, 100),
		"corrupt":    corrupt,
		"invalid":    encode("none", values("a"), from(5, 0, 0), func(b *kmsg.RecordBatch) { b.LastOffsetDelta = 5 }),
		"not-leader": sequenced(0, 1),
	} {
		c.create(topic, 1, maxMessageBytesConfig, "200")
		b.distort.Store(new(func(v *engine.View) { v.Writable = topic != "not-leader" }))
		if _, code := c.produce(topic, first); code == 0 {
			t.Fatalf("%s: the first batch was stored", topic)
		}
		b.distort.Store(nil)
		if offset, code := c.produce(topic, sequenced(100, 1)); offset != 0 || code != 0 {
			t.Errorf("%s: the successor got offset %d and error %d", topic, offset, code)
		}
		if _, code := c.produce(topic, sequenced(0, 1)); code != api.ErrOutOfOrderSequenceNumber {
			t.Errorf("%s: the first sequence got error %d after its successor", topic, code)
		}
	}
}

// Earlier releases stored adjacent batches as one run, which is how the doubt below describes them.
func TestConfirmResend_FindsBatchesWithinAJoinedRun(t *testing.T) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("t", 1)
	for i := range int32(10) {
		c.store("t", sequenced(2*i, 2))
	}
	b.restart()
	topic, _ := b.View().Registry.ByName("t")
	resend := producedBatch{Append: port.Append{Topic: topic}}
	resend.Doubt.Spans = slices.Grow(resend.Doubt.Spans, 1)[:1]
	resend.Doubt.Spans[0].First, resend.Doubt.Spans[0].Last, resend.Doubt.Batches = 1, 20, 5
	for resend.First = 1; resend.First <= 20; resend.First++ {
		for resend.messageCount = 1; resend.messageCount <= 21-int(resend.First); resend.messageCount++ {
			want := api.ErrOutOfOrderSequenceNumber
			if resend.First > 10 && resend.First%2 == 1 && resend.messageCount == 2 {
				want = 0
			}
			if code := confirmResend(b.engine, &resend); code != want {
				t.Errorf("%d messages from sequence %d: error %d, want %d",
					resend.messageCount, resend.First, code, want)
			}
		}
	}
}

package client

import (
	"maps"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestSendBatch_ResendsOnlyTheRecordThatWasRefused(t *testing.T) {
	t.Parallel()
	b, sent := newFakeBroker(t), map[uint16]int{}
	b.hook(func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var single protocol.Pub
		var several protocol.PubBatch
		switch {
		case op == protocol.OpPub && single.Decode(payload) == nil:
			sent[single.Partition]++
		case op == protocol.OpPubBatch && several.Decode(payload) == nil:
			sent[several.Partition]++
		}
		refused := max(single.Partition, several.Partition) == 1 && sent[1] == 1
		return protocol.AppendErr(nil, protocol.CodeBackpressure, op, ""), refused, false
	})
	p, topic := producerWith(t, b, 2, ProducerOptions{})
	records := numberedRecords(5)
	for i := range records {
		records[i].Key = keyOf(0, 2)
	}
	records[2].Key = keyOf(1, 2)
	if _, err := p.SendBatch(testContext(t), records); err != nil {
		t.Fatal(err)
	}
	requireStored(t, b, topic, 0, []string{"0", "1", "3", "4"})
	requireStored(t, b, topic, 1, []string{"2"})
	b.inspect(func() {
		if !maps.Equal(sent, map[uint16]int{0: 1, 1: 2}) {
			t.Errorf("frames by partition: %v", sent)
		}
	})
}

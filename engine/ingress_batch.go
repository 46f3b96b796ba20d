package engine

import (
	"math"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// PublishBatch takes a PUB_BATCH whose batch the caller has validated. The batch is stored as one record, whole or not
// at all, and gets one response. If the parameter own is nil, p.Batch is copied before PublishBatch returns. Otherwise
// p.Batch must stay valid until the engine calls own.Release, which it does exactly once.
func (in *Ingress) PublishBatch(c port.Client, req uint64, p *protocol.PubBatch, own port.Releaser) {
	if code, text := in.checkBatch(p); code != 0 {
		in.refuse(c, req, protocol.OpPubBatch, own, code, text)
		return
	}
	in.publish(c, req, protocol.OpPubBatch, p.Incarnation, &protocol.Pub{
		TopicID: uint16(p.TopicID), Partition: p.Partition, ProducerID: p.ProducerID, ProducerSeq: p.ProducerSeq,
		Flags: p.Flags, DelayMs: p.DelayMs, DueMs: p.DueMs, Value: p.Batch,
	}, own)
}

// checkBatch makes the checks that apply to a PUB_BATCH but not to a PUB. It returns an error code and text, or 0.
func (in *Ingress) checkBatch(p *protocol.PubBatch) (protocol.ErrorCode, string) {
	switch {
	case in.engine.coord.Registry().Quarantined():
		return protocol.CodeMetadataQuarantined, protocol.CodeMetadataQuarantined.Text()
	case p.TopicID > math.MaxUint16:
		return protocol.CodeUnknownTopic, unknownTopicIDText
	case p.Partition == protocol.AnyPartition:
		return protocol.CodeUnknownPartition, "a batch must name its partition"
	}
	return 0, ""
}

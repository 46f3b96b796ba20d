package client

import "github.com/mortarmq/mortarmq/internal/batch"

// toStored is the inverse of messageArena.setContent.
func (m *Message) toStored(to *batch.Stored) {
	var p rawProperties
	if m.properties != nil {
		p = *m.properties
	}
	*to = batch.Stored{
		Message:  batch.Message{Key: m.Key, Value: m.Value, TimeMs: p.timeMs, Headers: p.headers},
		Sequence: m.Sequence, ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		StoredAtMs: m.storedAtMs, Redriven: m.Redriven, TimeType: m.timeType,
	}
	if p.emptyKey {
		to.Key = []byte{}
	}
	if m.Value == nil && !p.nullValue {
		to.Value = []byte{}
	}
}

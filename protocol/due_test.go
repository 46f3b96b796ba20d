package protocol

import (
	"bytes"
	"testing"
)

func TestPub_DueTimeFollowsTheDelay(t *testing.T) {
	const flags, tail = PubFlagDelay | PubFlagDue, "\x00\x00\x00\x07\x00\x00\x01\x02\x03\x04\x05\x06"
	single := (&Pub{Flags: flags, DelayMs: 7, DueMs: 0x010203040506}).AppendFrame(nil)
	batch := (&PubBatch{Flags: flags, DelayMs: 7, DueMs: 0x010203040506, Batch: []byte("b")}).AppendFrame(nil)
	var p Pub
	if err := p.Decode(single[HeaderSize:]); err != nil || p.DueMs != 0x010203040506 || !bytes.HasSuffix(single, []byte(tail)) {
		t.Errorf("%x decodes as %+v, %v", single, p, err)
	}
	var b PubBatch
	if err := b.Decode(batch[HeaderSize:]); err != nil || b.DueMs != p.DueMs || !bytes.HasSuffix(batch, []byte(tail+"b")) {
		t.Errorf("%x decodes as %+v, %v", batch, b, err)
	}
	if err := p.Decode((&Pub{}).AppendFrame(nil)[HeaderSize:]); err != nil || p.DueMs != 0 {
		t.Errorf("a plain PUB decodes as %+v, %v", p, err)
	}
	if b.Decode((&PubBatch{Flags: PubFlagDue, DueMs: 1}).AppendFrame(nil)[HeaderSize:]) == nil {
		t.Error("a due time without a delay is accepted")
	}
}

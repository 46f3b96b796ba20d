package protocol

import (
	"bytes"
	"encoding/hex"
	"errors"
	"testing"
)

var sampleSettle = Settle{
	TopicID: 1, Incarnation: 2, Partition: 3, Sequence: 4, Token: LeaseToken{5, 15: 6}, Action: SettleNack, TimeMs: 7,
	Group: "g", Error: "e",
}

func TestSettle_HasFixedBytesAndRejectsOtherLengths(t *testing.T) {
	const want = "00000001" + "0000000000000002" + "0003" + "0000000000000004" + "05000000000000000000000000000006" +
		"01" + "00" + "00000007" + "0167" + "000165"
	_, payload, _, err := ParseFrameV2(sampleSettle.AppendFrame(nil))
	var got Settle
	if err = errors.Join(err, got.Decode(payload)); err != nil || got != sampleSettle {
		t.Errorf("it decodes to %+v, %v", got, err)
	}
	if hex.EncodeToString(payload) != want {
		t.Errorf("its bytes are %x", payload)
	}
	for n := range len(payload) + 2 {
		err := got.Decode(append(bytes.Clone(payload), 0)[:n])
		if n != len(payload) && !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("with %d of %d bytes: %v", n, len(payload), err)
		}
	}
}

func TestSettle_RejectsFieldsThatDoNotFitTheAction(t *testing.T) {
	for _, m := range []Settle{
		{Action: SettleAck, TimeMs: 1}, {Action: SettleNack, Reason: NackReject, TimeMs: 1},
		{Action: SettleNack, TimeMs: MaxNackDelayMs + 1}, {Action: SettleExtend, TimeMs: MaxDetachedLeaseMs + 1},
		{Action: SettleExtend + 1},
	} {
		m.Group = "g"
		if err := new(Settle).Decode(m.AppendFrame(nil)[HeaderSize:]); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("%+v: %v", m, err)
		}
	}
}

func FuzzSettle(f *testing.F) {
	f.Add(sampleSettle.AppendFrame(nil)[HeaderSize:])
	f.Fuzz(func(t *testing.T, payload []byte) {
		var m Settle
		if m.Decode(payload) == nil && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], payload) {
			t.Errorf("%x is encoded differently: %+v", payload, m)
		}
	})
}

package protocol

import (
	"bytes"
	"reflect"
	"testing"
)

func TestResetResult_CountsFollowThePositions(t *testing.T) {
	m := ResetResult{Counted: true, Positions: []ResetPosition{
		{Partition: 3, From: 1, To: 2, KeptDelayed: 7}, {Partition: 4, DroppedDelayed: 9, Uncounted: true},
	}}
	frame := m.AppendOK(nil)
	counts := "\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x00\x00\x00\x00\x00\x00" +
		"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x09\x01"
	if !bytes.HasSuffix(frame, []byte(counts)) {
		t.Fatalf("the frame is %x", frame)
	}
	var ok OKFrame
	if err := ok.Decode(frame[HeaderSize:]); err != nil {
		t.Fatal(err)
	}
	var back ResetResult
	if err := back.Decode(ok.Result); err != nil || !reflect.DeepEqual(back, m) {
		t.Errorf("decoded %+v, %v", back, err)
	}
	if err := back.Decode(ok.Result[:len(ok.Result)-1]); err == nil {
		t.Error("truncated counts were accepted")
	}
}

package protocol

import (
	"encoding/hex"
	"errors"
	"reflect"
	"testing"
)

var sampleLeadership = Leadership{
	NodeID: 1, Epoch: 7, LeaderID: 2, Flags: LeadershipFlagHandover, WaitMs: 1000, Nodes: []NodeAddr{{2, "c:1"}},
}

func TestWatch_FrozenBytes(t *testing.T) {
	want := Watch{Epoch: 7, WaitMs: 1000, Flags: WatchFlagDedicated}
	frame := want.AppendFrame(nil)
	if got := hex.EncodeToString(frame); got != "0000000b2f"+"00000007"+"000003e8"+"0001" {
		t.Errorf("the request is %s", got)
	}
	var got Watch
	if err := got.Decode(frame[HeaderSize:]); err != nil || got != want {
		t.Errorf("decoded as %+v, %v", got, err)
	}
	frame[len(frame)-1] = 2
	if err := got.Decode(frame[HeaderSize:]); !errors.Is(err, CodeMalformedPayload) {
		t.Errorf("an unknown flag gives %v", err)
	}
	const result = "0001" + "00000007" + "0002" + "0001" + "000003e8" + "0001" + "0002" + "0003633a31"
	if got := hex.EncodeToString(okResult(t, sampleLeadership.AppendOK(nil))); got != result {
		t.Errorf("the result is %s", got)
	}
}

func TestLeadership_AcceptsMoreBytesButNotFewer(t *testing.T) {
	result := okResult(t, sampleLeadership.AppendOK(nil))
	var got Leadership
	if err := got.Decode(append(result, 9)); err != nil || !reflect.DeepEqual(got, sampleLeadership) {
		t.Errorf("decoded as %+v, %v", got, err)
	}
	for n := range result {
		if err := got.Decode(result[:n]); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("%d of %d bytes give %v", n, len(result), err)
		}
	}
}

func TestConnectResult_HasLeadershipOnlyWithItsFeature(t *testing.T) {
	var got ConnectResult
	for _, want := range []ConnectResult{{Features: FeatureWatch, Leadership: &sampleLeadership}, {FeatureLevel: 6}} {
		if err := got.Decode(okResult(t, want.AppendOK(nil))); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v is decoded as %+v, %v", want, got, err)
		}
	}
}

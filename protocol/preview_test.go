package protocol

import (
	"bytes"
	"reflect"
	"testing"
)

func TestPreview_RefusesWhatIsNotAChangeWithAnEffect(t *testing.T) {
	for name, change := range map[string]Declare{
		"creation":       {},
		"lookup":         {Flags: DeclareFlagLookup},
		"growth":         {Flags: DeclareFlagGrow},
		"group creation": {Flags: DeclareFlagGroup | DeclareFlagSettings, Group: []byte("g")},
		"dry run":        {Flags: DeclareFlagGroup | DeclareFlagReset, Group: []byte("g"), Reset: Reset{Options: ResetDryRun}},
	} {
		if new(Preview).Decode((&Preview{Change: change}).AppendFrame(nil)[HeaderSize:]) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

func TestPreviewResult_SurvivesEncoding(t *testing.T) {
	want := PreviewResult{
		Risks: []string{"skip older messages"}, Compacts: true,
		Messages: 1, Delayed: 2, HeldBack: 3, Approximate: true, Refusal: "no", Groups: []GroupEffect{{"g", 4, 5, 6, 7}},
		Positions: []ResetPosition{{8, 9, 10, 11, 12, true}}, Starts: []PurgeBound{{13, 14}}, RangeCounts: []uint64{15},
	}
	var ok OKFrame
	var got PreviewResult
	if err := ok.Decode(want.AppendOK(nil)[HeaderSize:]); err != nil {
		t.Fatal(err)
	}
	if err := got.Decode(ok.Result); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

// FuzzPreview checks that no input panics, and that an accepted request encodes to the same bytes.
func FuzzPreview(f *testing.F) {
	f.Add((&Preview{Change: Declare{Topic: []byte("t"), Flags: DeclareFlagPurge}}).AppendFrame(nil)[HeaderSize:])
	f.Add((&Preview{Ranges: []SequenceRange{{1, 2, 3}}}).AppendFrame(nil)[HeaderSize:])
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, payload []byte) {
		_ = new(PreviewResult).Decode(payload)
		var m Preview
		if m.Decode(payload) == nil && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], payload) {
			t.Errorf("%x encodes differently: %+v", payload, m)
		}
	})
}

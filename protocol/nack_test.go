package protocol

import (
	"encoding/hex"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestNack_DetailsHaveFrozenBytes(t *testing.T) {
	m := Nack{SubscriptionID: 1, TopicID: 2, Partition: 3, Sequence: 4, DeliveryID: 5, OwnershipEpoch: 6,
		Flags: NackFlagDelay | NackFlagError, DelayMs: 1000, Error: "no"}
	const want = "0000002a06" + "000100020003" + "000000000000000400000000000000050000000000000006" +
		"000006" + "000003e8" + "00026e6f"
	frame := m.AppendFrame(nil)
	if got := hex.EncodeToString(frame); got != want || len(frame) != m.FrameLen() {
		t.Fatalf("got %s, FrameLen %d", got, m.FrameLen())
	}
	var got Nack
	if err := got.Decode(frame[HeaderSize:]); err != nil || got != m {
		t.Fatalf("decoded %+v: %v", got, err)
	}
	for n := HeaderSize; n < len(frame); n++ {
		if got.Decode(frame[HeaderSize:n]) == nil {
			t.Errorf("%d bytes were accepted", n)
		}
	}
}

func TestNack_RefusesDetailsThatMakeNoSense(t *testing.T) {
	for name, m := range map[string]Nack{
		"no delay":         {Flags: NackFlagDelay},
		"a long delay":     {Flags: NackFlagDelay, DelayMs: MaxNackDelayMs + 1},
		"a delayed reject": {Flags: NackFlagDelay, DelayMs: 1, Reason: NackReject},
		"no text":          {Flags: NackFlagError},
		"a failed release": {Flags: NackFlagError | NackFlagRelease, Error: "x"},
	} {
		if new(Nack).Decode(m.AppendFrame(nil)[HeaderSize:]) == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	long := (&Nack{Flags: NackFlagError, Error: strings.Repeat("x", MaxNackError)}).AppendFrame(nil)
	long[len(long)-MaxNackError-1]++
	if new(Nack).Decode(append(long[HeaderSize:], 'x')) == nil {
		t.Error("a text above the limit was accepted")
	}
}

func TestCleanNackError_CutsBetweenCharacters(t *testing.T) {
	for text, want := range map[string]string{
		" a\xffb\n":                        "a\uFFFDb",
		strings.Repeat("€", 400):           strings.Repeat("€", 341),
		strings.Repeat("x", 2000):          strings.Repeat("x", MaxNackError),
		strings.Repeat("x", 1023) + "\xff": strings.Repeat("x", 1023),
	} {
		if got := CleanNackError(text); got != want || !utf8.ValidString(got) {
			t.Errorf("%.20q became %d bytes: %.20q", text, len(got), got)
		}
	}
}

func TestTrace_ErrorsAreOptionalInBothDirections(t *testing.T) {
	var request Trace
	if err := request.Decode((&Trace{Errors: true}).AppendFrame(nil)[HeaderSize:]); err != nil || !request.Errors {
		t.Fatalf("decoded %+v: %v", request, err)
	}
	m := TraceResult{Cause: TraceCompacted, Groups: []TraceGroup{{Name: []byte("a")}, {Name: []byte("b"), Error: []byte("why")}}}
	var ok OKFrame
	var got TraceResult
	if err := ok.Decode(m.AppendOK(nil)[HeaderSize:]); err != nil {
		t.Fatal(err)
	}
	if err := got.Decode(ok.Result); err != nil || len(got.Groups[0].Error) != 0 || string(got.Groups[1].Error) != "why" {
		t.Fatalf("decoded %+v: %v", got, err)
	}
}

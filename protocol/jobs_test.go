package protocol

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"strings"
	"testing"
)

type jobPayload interface{ Decode([]byte) error }

// encodeJobPayload returns what Decode reads: a request's payload, or the result in an OK frame.
func encodeJobPayload(t *testing.T, m jobPayload) []byte {
	t.Helper()
	if request, ok := m.(interface{ AppendFrame([]byte) []byte }); ok {
		_, payload, _, err := ParseFrameV2(request.AppendFrame(nil))
		if err != nil {
			t.Fatal(err)
		}
		return payload
	}
	_, payload, _, err := ParseFrameV2(m.(interface{ AppendOK([]byte) []byte }).AppendOK(nil))
	var ok OKFrame
	if err = errors.Join(err, ok.Decode(payload)); err != nil {
		t.Fatal(err)
	}
	return ok.Result
}

func TestJobFrames_HaveFixedBytesAndRejectOtherLengths(t *testing.T) {
	const partition = "00000001 0000000000000002 0003 "
	for want, m := range map[string]jobPayload{
		partition + "0001 000003e8 00000004 0000000000000005 00000001 62": &PubOnce{
			1, 2, 3, []OnceMessage{{1000, 4, 5, []byte("b")}},
		},
		partition + "0000000000000004 01 69": &Cancel{1, 2, 3, 4, []byte("i")},
		"0001 0000000000000002 01":           &PubOnceResult{[]OnceOutcome{{2, OnceDuplicate}}},
		"0000000000000007":                   &CancelResult{7},
		partition + "0001 800003e8 00000000 0000000000000000 00000001 62": &PubOnce{
			1, 2, 3, []OnceMessage{{1000 | OnceDropResend, 0, 0, []byte("b")}},
		},
		partition + "0000000000000004 0005 00000006 01 6d 01 67": &Delayed{1, 2, 3, 4, 5, 6, []byte("m"), []byte("g")},
		"0000000000000009 0001 0000000000000001 0000000000000002 00000003 01 69 00000001 6b 00000001 76": &DelayedResult{
			9, []DelayedMessage{{1, 2, 3, []byte("i"), []byte("k"), []byte("v")}},
		},
		partition + "0000000000000004":           &Cancelled{1, 2, 3, 4},
		"0000000000000009 0001 0000000000000005": &CancelledResult{9, []uint64{5}},
		"0000000000000009 01 0001 0001 0000000000000002 0003 0000000000000004 0000000000000005 01 63": &RunningResult{
			9, true, []RunningMessage{{1, 2, 3, 4, 5, "c"}},
		},
	} {
		payload, got := encodeJobPayload(t, m), reflect.New(reflect.TypeOf(m).Elem()).Interface().(jobPayload)
		if err := got.Decode(payload); err != nil || !reflect.DeepEqual(got, m) {
			t.Errorf("%+v decodes to %+v, %v", m, got, err)
		}
		if hex.EncodeToString(payload) != strings.ReplaceAll(want, " ", "") {
			t.Errorf("%T has the bytes %x", m, payload)
		}
		for n := range len(payload) + 2 {
			if err := got.Decode(append(bytes.Clone(payload), 0)[:n]); n != len(payload) && err == nil {
				t.Errorf("%T is accepted with %d of %d bytes", m, n, len(payload))
			}
		}
	}
}

func TestJobFrames_RejectValuesBeyondTheirLimits(t *testing.T) {
	one, half := []byte("b"), OnceMessage{WindowMs: 1000, Batch: make([]byte, MaxPubOnceBytes/2+1)}
	for name, m := range map[string]jobPayload{
		"no message":        &PubOnce{},
		"a short window":    &PubOnce{Messages: []OnceMessage{{WindowMs: MinDedupWindowMs - 1, Batch: one}}},
		"a long window":     &PubOnce{Messages: []OnceMessage{{WindowMs: MaxDedupWindowMs + 1, Batch: one}}},
		"a bare due time":   &PubOnce{Messages: []OnceMessage{{WindowMs: 1000, DueMs: 1, Batch: one}}},
		"too many bytes":    &PubOnce{Messages: []OnceMessage{half, half}},
		"a bare flag":       &PubOnce{Messages: []OnceMessage{{WindowMs: OnceDropResend, Batch: one}}},
		"an empty page":     &Delayed{Group: one},
		"a long page":       &Delayed{Group: one, Limit: MaxListedDelayed + 1},
		"long values":       &Delayed{Group: one, Limit: 1, ValueBytes: MaxDelayedValueBytes + 1},
		"no group":          &Delayed{Limit: 1},
		"nothing to find":   &Cancel{},
		"a list with force": &Retries{Action: RetriesRunning, Group: one, Flags: RetriesForce},
	} {
		if err := m.Decode(encodeJobPayload(t, m)); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzPubOnce(f *testing.F) {
	f.Add((&PubOnce{Messages: []OnceMessage{{WindowMs: 1000, Batch: []byte("b")}}}).AppendFrame(nil)[HeaderSize:])
	f.Fuzz(func(t *testing.T, payload []byte) {
		var m PubOnce
		if m.Decode(payload) == nil && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], payload) {
			t.Errorf("%x is encoded differently: %+v", payload, m)
		}
	})
}

func FuzzJobLists(f *testing.F) {
	f.Add((&Delayed{Limit: 1, Group: []byte("g")}).AppendFrame(nil)[HeaderSize:])
	f.Add((&Cancelled{From: 1}).AppendFrame(nil)[HeaderSize:])
	f.Add(make([]byte, 10))
	f.Fuzz(func(t *testing.T, payload []byte) {
		for _, m := range []jobPayload{new(Delayed), new(DelayedResult), new(Cancelled), new(CancelledResult)} {
			if m.Decode(payload) == nil && !bytes.Equal(encodeJobPayload(t, m), payload) {
				t.Errorf("%x is encoded differently: %+v", payload, m)
			}
		}
	})
}

package protocol

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

var sampleTxID = NewTxID(3, 77, TxToken{1, 2, 3, 11: 12})

// txSamples has one message of each kind.
func txSamples() []interface{ Decode([]byte) error } {
	id, group := sampleTxID, []byte("checkout")
	return []interface{ Decode([]byte) error }{
		&TxPrepare{7, 2, 1, id.Token(), 500, TxSchedule{100, 200, 3, MaxTxWaitMs}, group, []byte("batch")},
		&TxEnd{7, 2, 1, id, TxRollback, group},
		&TxListen{7, 2, group, false},
		&TxCheck{7, 1, id, 4, 1_700_000_000_000, group, []byte("batch")},
		&TxList{AllTopics, id, group},
		&id,
		&TxEndResult{9},
		&TxListResult{[]TxEntry{{id, 1, 4, 1_700_000_000_000, 5, []byte("orders"), group, []byte("key")}}},
	}
}

// txPayload encodes a request or a result, without what precedes it in its frame.
func txPayload(t *testing.T, m any) []byte {
	var frame []byte
	if request, ok := m.(interface{ AppendFrame([]byte) []byte }); ok {
		frame = request.AppendFrame(nil)
	} else {
		frame = m.(interface{ AppendOK([]byte) []byte }).AppendOK(nil)
	}
	op, payload, n, err := ParseFrameV2(frame)
	if err != nil || n != len(frame) {
		t.Fatalf("%T: a frame of %d bytes claims %d: %v", m, len(frame), n, err)
	}
	if ok := (OKFrame{}); op == OpOK && ok.Decode(payload) == nil {
		return ok.Result
	}
	return payload
}

func blankLike(m any) interface{ Decode([]byte) error } {
	return reflect.New(reflect.TypeOf(m).Elem()).Interface().(interface{ Decode([]byte) error })
}

func TestTx_DecodeIsTheInverseOfEncode(t *testing.T) {
	for _, m := range txSamples() {
		payload, got := txPayload(t, m), blankLike(m)
		if err := got.Decode(payload); err != nil || !reflect.DeepEqual(got, m) {
			t.Errorf("decoded %+v, error %v; want %+v", got, err, m)
		}
		for n := range len(bytes.TrimSuffix(payload, []byte("batch"))) {
			if err := blankLike(m).Decode(payload[:n]); !errors.Is(err, CodeMalformedPayload) {
				t.Errorf("%T cut to %d bytes: error %v", m, n, err)
			}
		}
	}
}

func TestTx_DecodeRefusesFieldsOutOfRange(t *testing.T) {
	group := []byte("g")
	for field, m := range map[string]any{
		"check_after_ms":    &TxPrepare{Schedule: TxSchedule{99, 100, 1, 100}, Group: group},
		"check_interval_ms": &TxPrepare{Schedule: TxSchedule{100, 0, 1, 100}, Group: group},
		"max_checks":        &TxPrepare{Schedule: TxSchedule{100, 100, 0, 100}, Group: group},
		"timeout_ms":        &TxPrepare{Schedule: TxSchedule{100, 100, 1, MaxTxWaitMs + 1}, Group: group},
		"delay_ms":          &TxPrepare{DelayMs: MaxDelayMs + 1},
		"decision":          &TxEnd{Decision: 3, Group: group},
		"group":             &TxListen{},
	} {
		var bad *PayloadError
		if err := blankLike(m).Decode(txPayload(t, m)); !errors.As(err, &bad) || bad.Field != field {
			t.Errorf("%s: error %v", field, err)
		}
	}
}

func FuzzDecodeTx(f *testing.F) {
	for _, m := range txSamples() {
		if request, ok := m.(interface{ AppendFrame([]byte) []byte }); ok {
			f.Add(request.AppendFrame(nil)[HeaderSize:])
		}
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		// Invariants: no panic, and whatever decodes is encoded to the same bytes.
		for _, sample := range txSamples() {
			if m := blankLike(sample); m.Decode(payload) == nil && !bytes.Equal(txPayload(t, m), payload) {
				t.Fatalf("%+v is encoded differently", m)
			}
		}
	})
}

func TestTx_ListenCarriesThePromiseToAnswer(t *testing.T) {
	payload := txPayload(t, &TxListen{Group: []byte("checkout"), Answers: true})
	var m TxListen
	if err := m.Decode(payload); err != nil || !m.Answers {
		t.Errorf("decoded %+v, error %v", m, err)
	}
	payload[len(payload)-1] = 2
	if err := m.Decode(payload); !errors.Is(err, CodeMalformedPayload) {
		t.Errorf("an unknown trailing byte: error %v", err)
	}
}

package protocol

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"testing"
)

var (
	sampleQuery = Query{TopicID: 1, Incarnation: 2, Partition: 3, By: QueryByID, From: 4, To: 5, SinceMs: 6, UntilMs: 7, Limit: 8, Term: []byte("id")}
	sampleTrace = Trace{TopicID: 1, Incarnation: 2, Partition: 3, Sequence: 4, Group: []byte("g")}

	sampleQueryResult = QueryResult{Flags: QueryFlagStale, Next: 1, To: 2, Scanned: 3}
	sampleTraceResult = TraceResult{Last: 1, StoredAtMs: 2, DelayMs: 3, Omitted: 4, Groups: []TraceGroup{
		{Name: []byte("g"), State: TraceInFlight, Flags: TraceFlagPaused, Member: 5, Addr: []byte("a"), Failures: 6, LastFailure: 2, AtMs: 7, DeadLetter: 8},
	}}
)

// okResult returns the result inside an OK frame.
func okResult(t testing.TB, frame []byte) []byte {
	t.Helper()
	var ok OKFrame
	if err := ok.Decode(frame[HeaderSize:]); err != nil {
		t.Fatal(err)
	}
	return ok.Result
}

func TestSearchFrames_HaveFixedBytesAndRejectOtherLengths(t *testing.T) {
	for _, c := range []struct {
		payload []byte
		into    interface{ Decode([]byte) error }
		want    any
		hex     string
	}{
		{sampleQuery.AppendFrame(nil)[HeaderSize:], new(Query), &sampleQuery, "00000001" + "0000000000000002" + "0003" + "01" +
			"0000000000000004" + "0000000000000005" + "0000000000000006" + "0000000000000007" + "0008" + "00026964"},
		{sampleTrace.AppendFrame(nil)[HeaderSize:], new(Trace), &sampleTrace, "00000001" + "0000000000000002" + "0003" + "0000000000000004" + "0167"},
		{okResult(t, sampleQueryResult.AppendOK(nil)), new(QueryResult), &sampleQueryResult, "0002" + "0000000000000001" + "0000000000000002" + "0000000000000003"},
		{okResult(t, sampleTraceResult.AppendOK(nil)), new(TraceResult), &sampleTraceResult, "0000000000000001" + "0000000000000002" + "00000003" + "00000004" +
			"0001" + "0167" + "0201" + "0000000000000005" + "0161" + "000602" + "0000000000000007" + "0000000000000008"},
	} {
		if err := c.into.Decode(c.payload); err != nil || !reflect.DeepEqual(c.into, c.want) || hex.EncodeToString(c.payload) != c.hex {
			t.Errorf("%x decodes to %+v, %v", c.payload, c.into, err)
		}
		for n := range len(c.payload) + 2 {
			if err := c.into.Decode(append(bytes.Clone(c.payload), 0)[:n]); n != len(c.payload) && !errors.Is(err, CodeMalformedPayload) {
				t.Errorf("%T with %d of %d bytes: %v", c.into, n, len(c.payload), err)
			}
		}
	}
}

// FuzzSearchFrames checks that whatever decodes is encoded to the same bytes.
func FuzzSearchFrames(f *testing.F) {
	f.Add(sampleQuery.AppendFrame(nil)[HeaderSize:])
	f.Add(sampleTrace.AppendFrame(nil)[HeaderSize:])
	f.Add(okResult(f, sampleQueryResult.AppendOK(nil)))
	f.Add(okResult(f, sampleTraceResult.AppendOK(nil)))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, m := range []interface {
			Decode([]byte) error
			AppendFrame([]byte) []byte
		}{new(Query), new(Trace)} {
			if m.Decode(b) == nil && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], b) {
				t.Errorf("%+v is encoded differently", m)
			}
		}
		for _, m := range []interface {
			Decode([]byte) error
			AppendOK([]byte) []byte
		}{new(QueryResult), new(TraceResult)} {
			if m.Decode(b) == nil && !bytes.Equal(okResult(t, m.AppendOK(nil)), b) {
				t.Errorf("%+v is encoded differently", m)
			}
		}
	})
}

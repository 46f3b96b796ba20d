package protocol

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"testing"
)

var (
	sampleRetries = Retries{
		TopicID: 1, Incarnation: 2, Action: RetriesDeadLetter, Partition: 3, Sequence: 4, Limit: 5, Group: []byte("g"),
		Flags: RetriesForce,
	}
	sampleRetriesResult = RetriesResult{Messages: 1, InFlight: 2, More: true, List: []WaitingRetry{
		{Partition: 3, Sequence: 4, Failures: 5, LastFailure: 1, Flags: RetryFlagBlocks, DueMs: 6, Error: []byte("e")},
	}}
)

func TestRetries_HasFixedBytesAndRejectsOtherLengths(t *testing.T) {
	for _, c := range []struct {
		payload []byte
		into    interface{ Decode([]byte) error }
		want    any
		hex     string
	}{
		{sampleRetries.AppendFrame(nil)[HeaderSize:], new(Retries), &sampleRetries,
			"00000001" + "0000000000000002" + "02" + "0003" + "0000000000000004" + "0005" + "0167" + "08"},
		{okResult(t, sampleRetriesResult.AppendOK(nil)), new(RetriesResult), &sampleRetriesResult,
			"0000000000000001" + "0000000000000002" + "02" + "0001" +
				"0003" + "0000000000000004" + "0005" + "0101" + "0000000000000006" + "000165"},
	} {
		err := c.into.Decode(c.payload)
		if err != nil || !reflect.DeepEqual(c.into, c.want) || hex.EncodeToString(c.payload) != c.hex {
			t.Errorf("%x decodes to %+v, %v", c.payload, c.into, err)
		}
		for n := range len(c.payload) + 2 {
			err := c.into.Decode(append(bytes.Clone(c.payload), 0)[:n])
			if n != len(c.payload) && !errors.Is(err, CodeMalformedPayload) {
				t.Errorf("%T with %d of %d bytes: %v", c.into, n, len(c.payload), err)
			}
		}
	}
}

func TestRetries_RejectsFlagsThatDoNotApply(t *testing.T) {
	for what, m := range map[string]Retries{
		"force for all":                 {Action: RetriesDeadLetter, Flags: RetriesAllMessages | RetriesForce},
		"a retry by force":              {Action: RetriesRetry, Flags: RetriesForce},
		"one message of all partitions": {Action: RetriesRetry, Flags: RetriesAllPartitions},
		"a reserved flag":               {Flags: 1 << 7},
		"an unknown action":             {Action: RetriesRunning + 1},
		"a limit that is too high":      {Limit: MaxListedRetries + 1},
	} {
		m.Group = []byte("g")
		if err := new(Retries).Decode(m.AppendFrame(nil)[HeaderSize:]); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// FuzzRetries checks that whatever decodes is encoded to the same bytes.
func FuzzRetries(f *testing.F) {
	f.Add(sampleRetries.AppendFrame(nil)[HeaderSize:])
	f.Add(okResult(f, sampleRetriesResult.AppendOK(nil)))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m := new(Retries); m.Decode(b) == nil && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], b) {
			t.Errorf("%+v is not encoded to %x", m, b)
		}
		if m := new(RetriesResult); m.Decode(b) == nil && !bytes.Equal(okResult(t, m.AppendOK(nil)), b) {
			t.Errorf("%+v is not encoded to %x", m, b)
		}
	})
}

package groups

import (
	"bytes"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// These bytes are on users' disks.
var frozenRows = []coord.Row{
	{Key: "\x00\x01g", Value: []byte("\x01\x00\x00\x00\x00\x00\x00\x01\x02consumer")},
	{Key: "\x00\x01g\x00\x03\x00\x00\x00\x00\x00\x00\x00\x04\x00\x05", Value: []byte("\x01\x00\x00\x00\x00\x00\x00\x00\x06\xff\xff\xff\xffnote")},
}

func TestRows_KeepTheirFormat(t *testing.T) {
	for i, got := range []coord.Row{
		groupRow("g", time.UnixMilli(0x102), "consumer"),
		offsetRow("g", partition{topicID: 3, incarnation: 4, index: 5},
			committedOffset{nextOffset: 6, leaderEpoch: -1, metadata: "note"}),
	} {
		if want := frozenRows[i]; got.Key != want.Key || !bytes.Equal(got.Value, want.Value) {
			t.Errorf("row = %q, want %q", got, want)
		}
	}
}

// A row that decodes encodes to the same bytes.
func FuzzDecodeRow(f *testing.F) {
	for _, r := range frozenRows {
		f.Add(r.Key, r.Value)
	}
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		d, err := decodeRow(coord.Row{Key: key, Value: value})
		if err != nil {
			return
		}
		again := groupRow(d.group, d.lastActive, d.protocolType)
		if d.isOffset {
			again = offsetRow(d.group, d.partition, d.offset)
		}
		if again.Key != key || !bytes.Equal(again.Value, value) {
			t.Errorf("%q, %q encodes as %q", key, value, again)
		}
	})
}

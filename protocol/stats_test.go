package protocol

import (
	"bytes"
	"testing"
)

// Whatever decodes encodes to the same bytes again.
func FuzzStats(f *testing.F) {
	f.Add((&Stats{Routes: true, Topic: "orders", Group: "billing"}).AppendFrame(nil)[HeaderSize:])
	f.Add((&Stats{List: ListGroups, AfterTopic: "orders", AfterGroup: "billing"}).AppendFrame(nil)[HeaderSize:])
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0})
	f.Add([]byte{0, 1, 0, 0})
	f.Add([]byte{2, 0, 9})
	f.Fuzz(func(t *testing.T, b []byte) {
		var m Stats
		if m.Decode(b) == nil && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], b) {
			t.Errorf("%x was accepted as %+v", b, m)
		}
	})
}

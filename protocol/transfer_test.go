package protocol

import (
	"bytes"
	"testing"
)

// Whatever decodes encodes to the same bytes again.
func FuzzTransfer(f *testing.F) {
	f.Add([]byte{0, 2})
	f.Add([]byte{0, 0, 0, 7, 1})
	f.Add([]byte{0, 0, 0, 7, 2})
	f.Fuzz(func(t *testing.T, b []byte) {
		var m Transfer
		if ok := m.Decode(b) == nil; ok != (len(b) == 2) || (ok && !bytes.Equal(m.AppendFrame(nil)[HeaderSize:], b)) {
			t.Errorf("request %x: accepted %v as %+v", b, ok, m)
		}
		var r TransferResult
		if ok := r.Decode(b) == nil; ok != (len(b) == 5 && b[4] <= 1) || (ok && !bytes.HasSuffix(r.AppendOK(nil), b)) {
			t.Errorf("result %x: accepted %v as %+v", b, ok, r)
		}
	})
}

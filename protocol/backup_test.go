package protocol

import (
	"bytes"
	"testing"
)

func FuzzBackup(f *testing.F) {
	f.Add((&Backup{Action: BackupRecords, Cut: 1, Item: 2, Position: 3}).AppendFrame(nil)[HeaderSize:])
	f.Add((&BackupCut{ID: 1, DescriptionLen: 2}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var request Backup
		if request.Decode(b) == nil && !bytes.Equal(request.AppendFrame(nil)[HeaderSize:], b) {
			t.Errorf("%x is encoded differently as %+v", b, request)
		}
		var cut BackupCut
		if cut.Decode(b) == nil && !bytes.Equal(cut.Append(nil), b) {
			t.Errorf("%x is encoded differently as %+v", b, cut)
		}
	})
}

package peerwire

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/engine/replica"
)

// Older releases refuse unknown flags and lengths, but read the logs field only while a cluster forms.
func TestMessage_UnfitnessUsesOnlyTheLogsField(t *testing.T) {
	for _, kind := range []replica.Kind{replica.KindInstallAck, replica.KindHeartbeatAck, replica.KindResign} {
		want := AppendMessage(nil, NewestVersion(), &replica.Message{Kind: kind})
		want[7] = 2
		got := AppendMessage(nil, NewestVersion(), &replica.Message{Kind: kind, Unfit: replica.WrongClock})
		var m replica.Message
		err := DecodeMessage(got, NewestVersion(), &m)
		if !bytes.Equal(got, want) || err != nil || m.Unfit != replica.WrongClock || m.Logs != 0 {
			t.Errorf("%v: encoded as %x, decoded as %+v, %v", kind, got, m, err)
		}
	}
}

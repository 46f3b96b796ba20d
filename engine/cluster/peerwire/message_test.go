package peerwire

import (
	"bytes"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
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

func TestMessage_StatesTheLeaseFromVersion10(t *testing.T) {
	sent := replica.Message{Kind: replica.KindHeartbeat, Lease: time.Hour, Heartbeat: 1, Commits: []replica.Index{7}}
	older, newer := AppendMessage(nil, leaseVersion-1, &sent), AppendMessage(nil, leaseVersion, &sent)
	fields := []byte{0, 0, 3, 0x46, 0x30, 0xb8, 0xa0, 0, 0, 0, 0, 0, 0, 0, 0, 1}
	if want := slices.Concat(older[:68], fields, older[68:]); !bytes.Equal(newer, want) {
		t.Errorf("encoded as %x, want %x", newer, want)
	}
	var m replica.Message
	if err := DecodeMessage(newer, leaseVersion, &m); err != nil || !reflect.DeepEqual(m, sent) {
		t.Errorf("decoded as %+v, %v", m, err)
	}
	if err := DecodeMessage(older, leaseVersion-1, &m); err != nil || m.Lease != 0 || m.Heartbeat != 0 {
		t.Errorf("version 9 is decoded as %+v, %v", m, err)
	}
}

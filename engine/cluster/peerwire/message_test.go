package peerwire

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func TestMessage_UnfitnessUsesOnlyTheLogsField(t *testing.T) {
	for _, kind := range []replica.Kind{replica.KindInstallAck, replica.KindHeartbeatAck, replica.KindResign} {
		want := AppendMessage(nil, &replica.Message{Kind: kind})
		want[7] = 2
		got := AppendMessage(nil, &replica.Message{Kind: kind, Unfit: replica.WrongClock})
		var m replica.Message
		err := DecodeMessage(got, &m)
		if !bytes.Equal(got, want) || err != nil || m.Unfit != replica.WrongClock || m.Logs != 0 {
			t.Errorf("%v: encoded as %x, decoded as %+v, %v", kind, got, m, err)
		}
	}
}

func TestMessage_StatesTheLevelsAndTheLease(t *testing.T) {
	sent := replica.Message{Kind: replica.KindHeartbeat, Level: 6, MaxLevel: 7, Lease: time.Hour, Heartbeat: 1}
	b := AppendMessage(nil, &sent)
	if want := fixture.Hex(t, "0006 0007 0000034630b8a000 0000000000000001"); !bytes.Equal(b[64:], want) {
		t.Errorf("encoded as %x, want %x at the end", b, want)
	}
	var m replica.Message
	if err := DecodeMessage(b, &m); err != nil || !reflect.DeepEqual(m, sent) {
		t.Errorf("decoded as %+v, %v", m, err)
	}
}

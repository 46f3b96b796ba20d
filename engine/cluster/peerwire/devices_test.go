package peerwire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

func TestMessage_CarriesDevicesOnlyToPeersThatKnowThem(t *testing.T) {
	plain := replica.Message{Kind: replica.KindHeartbeatAck, Space: replica.Space{Full: true}}
	m := plain
	m.Devices = []replica.DeviceSpace{
		{Space: replica.Space{Room: 1 << 40}, Logs: []int{0, 2}}, {Space: m.Space, Logs: []int{1}},
	}
	const earlier = deviceSpaceVersion - 1
	if !bytes.Equal(AppendMessage(nil, earlier, &m), AppendMessage(nil, earlier, &plain)) {
		t.Error("the devices change the message of an earlier version")
	}
	var got replica.Message
	b := AppendMessage(nil, deviceSpaceVersion, &m)
	if err := DecodeMessage(b, deviceSpaceVersion, &got); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("decoded %+v: %v", got, err)
	}
	if DecodeMessage(b, earlier, &got) == nil {
		t.Error("an earlier version accepts devices")
	}
	longer := append(bytes.Clone(b), 0)
	for n := range len(longer) + 1 {
		if n != len(b) && DecodeMessage(longer[:n], deviceSpaceVersion, &got) == nil {
			t.Errorf("%d bytes of %d are accepted", n, len(b))
		}
	}
}

package peerwire

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

func TestMessage_CarriesDevices(t *testing.T) {
	m := replica.Message{Kind: replica.KindHeartbeatAck, Space: replica.Space{Full: true}}
	m.Devices = []replica.DeviceSpace{
		{Space: replica.Space{Room: 1 << 40}, Logs: []int{0, 2}}, {Space: m.Space, Logs: []int{1}},
	}
	var got replica.Message
	b := AppendMessage(nil, &m)
	if err := DecodeMessage(b, &got); err != nil || !reflect.DeepEqual(got, m) {
		t.Errorf("decoded %+v: %v", got, err)
	}
	longer := append(bytes.Clone(b), 0)
	for n := range len(longer) + 1 {
		if n != len(b) && DecodeMessage(longer[:n], &got) == nil {
			t.Errorf("%d bytes of %d are accepted", n, len(b))
		}
	}
}

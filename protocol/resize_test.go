package protocol

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"strings"
	"testing"
)

func TestResize_PayloadsKeepTheirBytes(t *testing.T) {
	type decoder interface{ Decode([]byte) error }
	bounds := []PurgeBound{{0, 5}, {3, PurgeAll}}
	const boundsHex = "0002 0000 0000000000000005 0003 ffffffffffffffff"
	for text, m := range map[string]decoder{
		"0001 74 0009 0300":            &Declare{Topic: []byte("t"), Partitions: 9, Flags: 0x0300},
		"0000000000000004" + boundsHex: &BoundedPurgeResult{4, bounds},
		"00000007 0000000000000102":    &PartitionsQuery{TopicID: 7, Incarnation: 0x102},
		"0009":                         &PartitionsResult{9},
		"0001 74 0000 1400" + boundsHex: &Declare{
			Topic: []byte("t"), Flags: DeclareFlagPurge | DeclareFlagBounds, Bounds: bounds,
		},
	} {
		want, _ := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
		var frame []byte
		switch m := m.(type) {
		case interface{ AppendFrame([]byte) []byte }:
			frame = m.AppendFrame(nil)
		case interface{ AppendOK([]byte) []byte }:
			frame = m.AppendOK(nil)
		}
		got := reflect.New(reflect.TypeOf(m).Elem()).Interface().(decoder)
		if err := got.Decode(want); err != nil || !reflect.DeepEqual(got, m) || !bytes.HasSuffix(frame, want) {
			t.Errorf("%+v encodes to %x; %s decodes to %+v, %v", m, frame, text, got, err)
		}
		for n := range want {
			if got.Decode(want[:n]) == nil {
				t.Errorf("%s is accepted when cut to %d bytes", text, n)
			}
		}
		if got.Decode(append(want, 0)) == nil {
			t.Errorf("%s is accepted with a trailing byte", text)
		}
	}
}

func TestResize_ContradictoryRequestsAreRefused(t *testing.T) {
	const bounded = DeclareFlagPurge | DeclareFlagBounds
	for name, m := range map[string]Declare{
		"no bounds":              {Flags: bounded},
		"a partition twice":      {Flags: bounded, Bounds: []PurgeBound{{1, 2}, {1, 3}}},
		"descending partitions":  {Flags: bounded, Bounds: []PurgeBound{{1, 2}, {0, 3}}},
		"bounds without a purge": {Flags: DeclareFlagBounds, Bounds: []PurgeBound{{1, 2}}},
		"force without growth":   {Flags: DeclareFlagForce},
		"growth and a purge":     {Flags: DeclareFlagGrow | DeclareFlagPurge},
		"growth and a deletion":  {Flags: DeclareFlagGrow | DeclareFlagDelete},
	} {
		m.Topic = []byte("t")
		if new(Declare).Decode(m.AppendFrame(nil)[HeaderSize:]) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

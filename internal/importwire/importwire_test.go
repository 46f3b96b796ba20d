package importwire

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
)

func TestEncodings_AreFrozen(t *testing.T) {
	entry := Entry{Offset: 1 << 40, TimeMs: -1, Gap: MaxGap}
	status := Status{Enabled: true, State: Finished, Source: Source{ClusterID: "ab", TopicID: [16]byte{15: 7}}}
	for want, got := range map[string][]byte{
		"0000010000000000ffffffffffffffff01000000": entry.Append(nil),
		"0102000000000000000000000000000000076162": status.Append(nil),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}
	if got, err := ParseEntry(entry.Append(nil)); got != entry || err != nil {
		t.Errorf("%+v decodes as %+v: %v", entry, got, err)
	}
	if got, err := ParseStatus(status.Append(nil)); got != status || err != nil {
		t.Errorf("%+v decodes as %+v: %v", status, got, err)
	}
}

func TestParse_RefusesWhatIsBeyondTheLimits(t *testing.T) {
	for _, e := range []Entry{{Offset: -1}, {Offset: MaxOffset}, {Offset: 1<<63 - 1, Gap: 1}, {Gap: MaxGap + 1}} {
		if _, err := ParseEntry(e.Append(nil)); err == nil {
			t.Errorf("%+v was accepted", e)
		}
	}
	for _, id := range []string{"a b", "\x00", "é", strings.Repeat("x", MaxClusterIDLen+1)} {
		if _, err := ParseSource(Source{ClusterID: id}.Append(nil)); err == nil {
			t.Errorf("the cluster id %q was accepted", id)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(Entry{Offset: 5, Gap: 1}.Append(nil))
	f.Add(Status{State: Copying}.Append(nil))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := ParseEntry(b); err == nil && !bytes.Equal(e.Append(nil), b) {
			t.Errorf("%x decodes as %+v", b, e)
		}
		if s, err := ParseStatus(b); err == nil && !bytes.Equal(s.Append(nil), b) {
			t.Errorf("%x decodes as %+v", b, s)
		}
	})
}

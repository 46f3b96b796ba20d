package protocol

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"
)

func TestIdentify_FrozenBytesAndBounds(t *testing.T) {
	frame := (&Identify{Name: "a@b"}).AppendFrame(nil)
	if got := hex.EncodeToString(frame); got != "000000052603614062" {
		t.Errorf("encodes as %s", got)
	}
	var m Identify
	payload := frame[HeaderSize:]
	if err := m.Decode(payload); err != nil || m.Name != "a@b" {
		t.Errorf("decodes as %+v, %v", m, err)
	}
	tooLong := append([]byte{MaxClientName + 1}, make([]byte, MaxClientName+1)...)
	for _, bad := range [][]byte{nil, payload[:3], append(payload, 0), tooLong} {
		if err := m.Decode(bad); !errors.Is(err, CodeMalformedPayload) {
			t.Errorf("%x: %v", bad, err)
		}
	}
}

func TestCleanClientName(t *testing.T) {
	for name, want := range map[string]string{
		" billing 2@web-3\n":           "billing 2@web-3",
		"größe@主机":                     "größe@主机",
		"a\x1b[2Jb\tc\nd\xffe\u202ef":  "a\uFFFD[2Jb\uFFFDc\uFFFDd\uFFFDe\uFFFDf",
		"a" + strings.Repeat("é", 100): "a" + strings.Repeat("é", 63),
		strings.Repeat("\x00", 128):    strings.Repeat("\uFFFD", 42),
	} {
		if got := CleanClientName(name); got != want || CleanClientName(got) != got {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}

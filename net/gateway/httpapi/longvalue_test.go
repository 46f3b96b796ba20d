package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

func TestWriteJSON_KeepsTheContentOfLongValues(t *testing.T) {
	text := strings.Repeat("x", minLongValue)
	values := []struct {
		value  string
		isLong bool
	}{
		{text, true}, {"", false}, {text[1:], false}, {text + "é<&>\x7f", true}, {text + "\xff", true},
		{text + `"`, false}, {text + `\`, false}, {text + "\x1f", false}, {"\x00" + text, false},
		{text + "\u2028", false}, {text + "last", true},
	}
	sent := receiveResult{Unconfirmed: []string{"R0"}}
	want := receiveResult{Unconfirmed: sent.Unconfirmed}
	for i, v := range values {
		m := &client.Message{Key: fmt.Appendf(nil, `"receipt":"R%d"`, i+1), Value: []byte(v.value)}
		out := receivedMessage{Receipt: fmt.Sprint("R", i), Content: msgjson.ContentOf(m.Key, m.Value, m.Properties())}
		want.Messages = append(want.Messages, out)
		out.Content, out.long = contentOf(m)
		if isLong := out.long.text != nil; isLong != v.isLong {
			t.Errorf("value %d bypasses the encoder: %v, want %v", i, isLong, v.isLong)
		}
		sent.Messages = append(sent.Messages, out)
	}
	var written bytes.Buffer
	if err := writeJSON(&written, sent); err != nil {
		t.Fatal(err)
	}
	var got receiveResult
	if err := json.Unmarshal(written.Bytes(), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the response differs from the messages; decoding it: %v", err)
	}
}

func TestCountControls_FindsEachByteAtEachPosition(t *testing.T) {
	for b := range 256 {
		for position := range 19 {
			text, want := bytes.Repeat([]byte{0xff}, 19), 0
			if text[position] = byte(b); b < ' ' {
				want = 1
			}
			if got := countControls(text); got != want {
				t.Fatalf("%q has %d control characters, want %d", text, got, want)
			}
		}
	}
}

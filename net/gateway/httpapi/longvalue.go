package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"
	"net"
	"slices"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

// minLongValue is the size from which encoding a value costs more than writing it separately.
const minLongValue = 32 << 10

// longValue is a received value that needs no escapes. It bypasses encoding/json, which would copy it and examine each byte.
type longValue struct {
	field string
	text  []byte
}

// contentOf converts a message. If it has a longValue, the content has no value.
func contentOf(m *client.Message) (content msgjson.Content, long longValue) {
	switch v := m.Value; {
	case len(v) < minLongValue:
	case !utf8.Valid(v):
		long = longValue{"value_base64", base64.StdEncoding.AppendEncode(nil, v)}
	case !needsEscapes(v):
		long = longValue{"value", v}
	}
	if long.text == nil {
		return msgjson.ContentOf(m.Key, m.Value, m.Properties()), long
	}
	content = msgjson.ContentOf(m.Key, nil, m.Properties())
	content.Value = nil
	return content, long
}

func needsEscapes(text []byte) bool {
	for _, escaped := range []string{`"`, `\`, "\n", "\u2028", "\u2029"} {
		if bytes.Contains(text, []byte(escaped)) {
			return true
		}
	}
	return countControls(text) > 0
}

// countControls counts the bytes below a space, eight at a time. Their three high bits are zero.
func countControls(text []byte) (n int) {
	for ; len(text) >= 8; text = text[8:] {
		word := binary.LittleEndian.Uint64(text)
		n += bits.OnesCount64(^(word | word<<1 | word<<2) & 0x8080808080808080)
	}
	for _, b := range text {
		if b < ' ' {
			n++
		}
	}
	return n
}

// writeJSON is huma's encoder, but it inserts each longValue after its message's receipt.
func writeJSON(w io.Writer, body any) error {
	result, _ := body.(receiveResult)
	if !slices.ContainsFunc(result.Messages, func(m receivedMessage) bool { return m.long.text != nil }) {
		return huma.DefaultJSONFormat.Marshal(w, body)
	}
	var encoded bytes.Buffer
	if err := huma.DefaultJSONFormat.Marshal(&encoded, body); err != nil {
		return err
	}
	var pieces net.Buffers
	rest := encoded.Bytes()
	for _, m := range result.Messages {
		if m.long.text != nil {
			receipt := `"receipt":"` + m.Receipt // no string contains this, because its quotes would be escaped
			before, after, _ := bytes.Cut(rest, []byte(receipt))
			pieces = append(pieces, before, fmt.Appendf(nil, `%s",%q:"`, receipt, m.long.field), m.long.text)
			rest = after // starts with the closing quote
		}
	}
	pieces = append(pieces, rest)
	_, err := pieces.WriteTo(w)
	return err
}

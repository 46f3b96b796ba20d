package cli

import (
	"encoding/base64"
	"encoding/json"
	"strconv"
	"unicode/utf8"
)

// Payload is a key or value for printing, possibly truncated.
type Payload struct {
	Bytes   []byte
	Clipped bool
}

func (p Payload) String() string {
	s := strconv.Quote(string(p.Bytes))
	if p.Clipped {
		s += "..."
	}
	return s
}

// MarshalJSON encodes valid UTF-8 as a string and other bytes as {"base64": ...}. A truncated payload is always an
// object with "clipped": true, and either "text" or "base64".
func (p Payload) MarshalJSON() ([]byte, error) {
	text := p.Bytes
	for n := 0; p.Clipped && n < utf8.UTFMax && !utf8.Valid(text) && len(text) > 0; n++ {
		text = text[:len(text)-1] // the truncation split a character
	}
	switch valid := utf8.Valid(text); {
	case valid && p.Clipped:
		return json.Marshal(map[string]any{"clipped": true, "text": string(text)})
	case valid:
		return json.Marshal(string(text))
	}
	object := map[string]any{"base64": base64.StdEncoding.EncodeToString(p.Bytes)}
	if p.Clipped {
		object["clipped"] = true
	}
	return json.Marshal(object)
}

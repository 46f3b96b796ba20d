// Package msgjson is the JSON form of a message, shared by the command line and the HTTP API.
package msgjson

import (
	"bytes"
	"encoding/base64"
	"errors"
	"regexp"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

// Content is a message's key, value and properties. Bytes that are not UTF-8 appear in base64 under another name.
type Content struct {
	Key         *string `json:"key,omitempty"`
	KeyBase64   *string `json:"key_base64,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	Properties
}

// ContentOf converts a message.
func ContentOf(key, value []byte, p client.Properties) (c Content) {
	c.Key, c.KeyBase64 = textOrBase64(key)
	c.Value, c.ValueBase64 = textOrBase64(value)
	c.Properties = PropertiesOf(p)
	return c
}

func textOrBase64(b []byte) (text, encoded *string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, nil
	}
	s := base64.StdEncoding.EncodeToString(b)
	return nil, &s
}

// MaxLine fits the largest message with every byte escaped, and its metadata.
const MaxLine = len(`\u0000`)*(protocol.MaxKeyLen+protocol.MaxValueLen) + 64<<10

// ErrInvalidUnicode describes JSON text that ValidUnicode rejects.
var ErrInvalidUnicode = errors.New(`a string is not valid Unicode: use "key_base64" or "value_base64" for binary data`)

var (
	backslashOrPair = regexp.MustCompile(`(?i)\\\\|\\ud[89ab]..\\ud[c-f]..`)
	surrogate       = regexp.MustCompile(`(?i)\\ud[89a-f]`)
)

// ValidUnicode reports whether JSON text is free of invalid UTF-8 and unpaired surrogate escapes, both of which encoding/json
// silently turns into U+FFFD.
func ValidUnicode(text []byte) bool {
	escapes := bytes.Contains(text, []byte(`\ud`)) || bytes.Contains(text, []byte(`\uD`))
	return utf8.Valid(text) && (!escapes || !surrogate.Match(backslashOrPair.ReplaceAll(text, nil)))
}

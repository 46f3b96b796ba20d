// Package msgjson is the JSON form of a message, shared by the command line and the HTTP API.
package msgjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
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

// DecodeLine reads a Content from one line of JSON. It ignores all other fields.
func DecodeLine(line []byte) (r client.Record, err error) {
	var c Content
	var wrongType *json.UnmarshalTypeError
	err = json.Unmarshal(line, &c)
	badField := errors.As(err, &wrongType) && wrongType.Field != ""
	switch {
	case (err == nil || badField) && !c.HasValue():
		return r, errors.New(`the object has no "value" or "value_base64": omit --format json to publish each line as it is`)
	case badField:
		return r, fmt.Errorf("%q is a JSON %s, which is the wrong type (see 'mortarmq pub --help')",
			strings.TrimPrefix(wrongType.Field, "Properties."), wrongType.Value)
	case wrongType != nil:
		return r, fmt.Errorf("expected one JSON object per line, found a JSON %s", wrongType.Value)
	case err != nil:
		return r, fmt.Errorf("expected one JSON object per line (as from jq -c): %w", err)
	}
	if !ValidUnicode(line) {
		return r, ErrInvalidUnicode
	}
	return c.Record()
}

// ErrInvalidUnicode describes JSON text that ValidUnicode rejects.
var ErrInvalidUnicode = errors.New(`a string is not valid Unicode: use "key_base64" or "value_base64" for binary data`)

// HasValue reports whether c says what the value is. An absent value is more likely a mistake than an empty message.
func (c *Content) HasValue() bool { return c.Value != nil || c.ValueBase64 != nil || c.NullValue }

// Record is the inverse of ContentOf.
func (c *Content) Record() (r client.Record, err error) {
	if r.Key, err = fieldBytes("key", c.Key, c.KeyBase64); err != nil {
		return r, err
	}
	if r.Value, err = fieldBytes("value", c.Value, c.ValueBase64); err != nil {
		return r, err
	}
	r.Properties, err = c.Decode()
	return r, err
}

// fieldBytes is the inverse of textOrBase64.
func fieldBytes(name string, text, encoded *string) ([]byte, error) {
	switch {
	case text != nil && encoded != nil:
		return nil, fmt.Errorf("the object has both %q and %q: keep one", name, name+"_base64")
	case text != nil:
		return []byte(*text), nil
	case encoded == nil:
		return nil, nil
	}
	b, err := base64.StdEncoding.DecodeString(*encoded)
	if err != nil {
		return nil, fmt.Errorf("%q: %w", name+"_base64", err)
	}
	return b, nil
}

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

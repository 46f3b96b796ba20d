package main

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

// contentJSON is a message's content as JSON. Bytes that are no UTF-8 come in base64 under another name.
type contentJSON struct {
	Key         *string `json:"key,omitempty"`
	KeyBase64   *string `json:"key_base64,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	propertiesJSON
}

func contentOf(key, value []byte, p client.Properties) (c contentJSON) {
	c.Key, c.KeyBase64 = textOrBase64(key)
	c.Value, c.ValueBase64 = textOrBase64(value)
	c.propertiesJSON = propertiesOf(p)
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

// maxJSONLine fits the largest message with every byte escaped, and its metadata.
const maxJSONLine = len(`\u0000`)*(protocol.MaxKeyLen+protocol.MaxValueLen) + 64<<10

// decodeMessageJSON is the inverse of contentOf. It ignores all other fields.
func decodeMessageJSON(line []byte) (r client.Record, err error) {
	var c contentJSON
	var wrongType *json.UnmarshalTypeError
	err = json.Unmarshal(line, &c)
	badField := errors.As(err, &wrongType) && wrongType.Field != ""
	switch {
	case (err == nil || badField) && c.Value == nil && c.ValueBase64 == nil && !c.NullValue:
		return r, errors.New(`the object has no "value" or "value_base64": omit --format json to publish each line as it is`)
	case badField:
		return r, fmt.Errorf("%q is a JSON %s, which is the wrong type (see 'mortarmq pub --help')",
			strings.TrimPrefix(wrongType.Field, "propertiesJSON."), wrongType.Value)
	case wrongType != nil:
		return r, fmt.Errorf("expected one JSON object per line, found a JSON %s", wrongType.Value)
	case err != nil:
		return r, fmt.Errorf("expected one JSON object per line (as from jq -c): %w", err)
	}
	if r.Key, err = fieldBytes("key", c.Key, c.KeyBase64); err != nil {
		return r, err
	}
	if r.Value, err = fieldBytes("value", c.Value, c.ValueBase64); err != nil {
		return r, err
	}
	if !validUnicode(line) {
		return r, errors.New(`a string is not valid Unicode: use "key_base64" or "value_base64" for binary data`)
	}
	r.Properties, err = c.properties()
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

// validUnicode reports whether JSON text is free of invalid UTF-8 and unpaired surrogate escapes, both of which encoding/json
// silently turns into U+FFFD.
func validUnicode(text []byte) bool {
	escapes := bytes.Contains(text, []byte(`\ud`)) || bytes.Contains(text, []byte(`\uD`))
	return utf8.Valid(text) && (!escapes || !surrogate.Match(backslashOrPair.ReplaceAll(text, nil)))
}

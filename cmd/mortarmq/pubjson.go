package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxJSONLine fits the largest message with every byte escaped, and its metadata.
const maxJSONLine = len(`\u0000`)*(protocol.MaxKeyLen+protocol.MaxValueLen) + 64<<10

// decodeMessageJSON is the inverse of contentOf. It ignores all other fields.
func decodeMessageJSON(line []byte) (key, value []byte, err error) {
	var c contentJSON
	var wrongType *json.UnmarshalTypeError
	switch err := json.Unmarshal(line, &c); {
	case errors.As(err, &wrongType) && wrongType.Field != "":
		return nil, nil, fmt.Errorf("%q is a JSON %s, but must be a string", wrongType.Field, wrongType.Value)
	case wrongType != nil:
		return nil, nil, fmt.Errorf("expected one JSON object per line, found a JSON %s", wrongType.Value)
	case err != nil:
		return nil, nil, fmt.Errorf("expected one JSON object per line (as from jq -c): %w", err)
	case c.Value == nil && c.ValueBase64 == nil:
		return nil, nil, errors.New(`the object has no "value" or "value_base64": omit --format json to publish each line as it is`)
	}
	if key, err = fieldBytes("key", c.Key, c.KeyBase64); err != nil {
		return nil, nil, err
	}
	if value, err = fieldBytes("value", c.Value, c.ValueBase64); err != nil {
		return nil, nil, err
	}
	replacement := []byte("\uFFFD")
	if (bytes.Contains(key, replacement) || bytes.Contains(value, replacement)) && !validUnicode(line) {
		return nil, nil, errors.New(`a string is not valid Unicode: use "key_base64" or "value_base64" for binary data`)
	}
	return key, value, nil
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
	return utf8.Valid(text) && !surrogate.Match(backslashOrPair.ReplaceAll(text, nil))
}

package msgjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// Decode reads a NewMessage from the text of one JSON object. The result does not refer to text.
func Decode(text []byte) (Message, error) {
	p := NewParser(bytes.Clone(text))
	m, err := p.Message()
	if !p.End() {
		return Message{}, whyNoObject(text)
	}
	return m, err
}

// whyNoObject explains text that a Parser could not read as one object.
func whyNoObject(text []byte) error {
	var anyObject struct{}
	var wrongType *json.UnmarshalTypeError
	switch err := json.Unmarshal(text, &anyObject); {
	case errors.As(err, &wrongType):
		return fmt.Errorf("expected one JSON object per message, found a JSON %s", wrongType.Value)
	case err != nil:
		return fmt.Errorf("expected one JSON object per message: %w", err)
	case !ValidUnicode(text):
		return ErrInvalidUnicode
	}
	return ErrNoValue // the text is null
}

// Message reads a NewMessage. The result refers to the parser's text, and means nothing unless End reports true.
func (p *Parser) Message() (Message, error) {
	var in object
	for name := range p.Members() {
		in.set(name, p.Value())
	}
	return in.message()
}

// object holds the members of a message's JSON object.
type object struct {
	NewMessage
	exportMarks
	// repeated is the first input field that the object has twice.
	repeated string
	// others are the names that are not input fields.
	others []string
}

func (in *object) set(name string, value json.RawMessage) {
	if field := in.inputField(spellingIn(inputFields, name)); field != nil {
		if *field != nil && in.repeated == "" {
			in.repeated = name
		}
		*field = value
		return
	}
	in.others = append(in.others, name)
	switch spellingIn(outputFields, name) {
	case "sequence":
		in.Sequence = value
	case "reason":
		in.Reason = value
	case "cancelled":
		in.Cancelled = value
	case "truncated":
		in.Truncated = value
	}
}

// inputField returns the field with one of the names in inputFields, or nil.
func (in *NewMessage) inputField(name string) *json.RawMessage {
	switch name {
	case "key":
		return &in.Key
	case "key_base64":
		return &in.KeyBase64
	case "value":
		return &in.Value
	case "value_base64":
		return &in.ValueBase64
	case "headers":
		return &in.Headers
	case "tag":
		return &in.Tag
	case "id":
		return &in.ID
	case "produced_at":
		return &in.ProducedAt
	case "delay_ms":
		return &in.DelayMs
	case "due_at":
		return &in.DueAt
	case "null_value":
		return &in.NullValue
	case "empty_key":
		return &in.EmptyKey
	}
	return nil
}

func (in *object) message() (m Message, err error) {
	if in.repeated != "" {
		return m, fmt.Errorf("has the field %.64q twice: keep one", in.repeated)
	}
	slices.Sort(in.others)
	for _, name := range slices.Compact(in.others) {
		switch {
		case isOneOf(name, outputFields...):
			m.Ignored = append(m.Ignored, name)
		case in.lacksValue():
			return m, fmt.Errorf("%w, and %w", ErrNoValue, unknownField(name))
		default:
			return m, unknownField(name)
		}
	}
	if err := cmp.Or(in.check(), m.fill(&in.NewMessage)); err != nil {
		return m, err
	}
	if absent(in.DelayMs) && absent(in.DueAt) {
		err = m.checkDelayHeaders(&in.exportMarks)
	}
	return m, err
}

package msgjson

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
)

const headerForms = `use {"trace":"7f"}, [["trace","7f"]] or [{"name":"trace","value":"7f"}]`

func (m *Message) fillHeaders(v json.RawMessage) (err error) {
	switch {
	case absent(v):
		return nil
	case v[0] == '{':
		m.Properties.Headers, err = headerObject(v)
		return err
	case v[0] != '[':
		return fmt.Errorf(`"headers" is %.64s: %s`, v, headerForms)
	}
	for i, element := range elementsOf(v) {
		h, err := headerElement(element)
		if err != nil {
			return fmt.Errorf("header %d %w", i+1, err)
		}
		m.Properties.Headers = append(m.Properties.Headers, h)
	}
	return nil
}

func elementsOf(array json.RawMessage) (elements []json.RawMessage) {
	p := NewParser(array)
	for range p.Elements() {
		elements = append(elements, p.Value())
	}
	return elements
}

// headerObject keeps the order of the members, and repeated names.
func headerObject(v json.RawMessage) (headers []client.Header, err error) {
	p := NewParser(v)
	for name := range p.Members() {
		value := p.Value()
		headers = append(headers, client.Header{Name: name, Value: textOf(value)})
		if value[0] == '[' {
			err = fmt.Errorf("header %.64q is a list: repeat the header, or write the list as a string", name)
			break
		}
	}
	if len(headers) == 2 && headers[0].Name == "name" && headers[1].Name == "value" {
		err = errors.New(`"headers" could be one header or two: write it as a list`)
	}
	return headers, err
}

// headerFields are the members of an object that is one header.
type headerFields struct {
	name, key, value, valueBase64 json.RawMessage
	// names has those of all members, known or not.
	names []string
}

func readHeaderFields(v json.RawMessage) (in headerFields) {
	p := NewParser(v)
	for name := range p.Members() {
		in.names = append(in.names, name)
		switch value := p.Value(); {
		case isOneOf(name, "name"):
			in.name = value
		case isOneOf(name, "key"):
			in.key = value
		case isOneOf(name, "value"):
			in.value = value
		case isOneOf(name, "value_base64"):
			in.valueBase64 = value
		}
	}
	return in
}

// headerElement reads an element of a list. Its errors continue a sentence.
func headerElement(v json.RawMessage) (h client.Header, err error) {
	if pair := elementsOf(v); len(pair) == 2 && pair[0][0] == '"' {
		return client.Header{Name: string(textOf(pair[0])), Value: textOf(pair[1])}, nil
	}
	if v[0] != '{' && !absent(v) {
		return h, fmt.Errorf("is %.64s: %s", v, headerForms)
	}
	in := readHeaderFields(v)
	name, nameField := in.name, "name"
	if absent(name) { // Kafka's tools call it key
		name, nameField = in.key, "key"
	}
	if absent(name) || name[0] != '"' {
		return h, errors.New(`has no "name": ` + headerForms)
	}
	for _, field := range in.names {
		if !isOneOf(field, nameField, "name", "value", "value_base64") {
			return h, fmt.Errorf("has the unknown field %.64q: %s",
				field, Advice(field, []string{"name", "value", "value_base64"}))
		}
	}
	h.Name = string(textOf(name))
	h.Value, err = textOrBinary("value", in.value, in.valueBase64)
	if err != nil {
		return h, fmt.Errorf("is invalid: %w", err)
	}
	return h, nil
}

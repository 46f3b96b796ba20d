package msgjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/client"
)

const headerForms = `use {"trace":"7f"}, [["trace","7f"]] or [{"name":"trace","value":"7f"}]`

func (m *Message) fillHeaders(v json.RawMessage) (err error) {
	var list []json.RawMessage
	switch {
	case absent(v):
		return nil
	case v[0] == '{':
		m.Properties.Headers, err = headerObject(v)
		return err
	case json.Unmarshal(v, &list) != nil:
		return fmt.Errorf(`"headers" is %.64s: %s`, v, headerForms)
	}
	for i, element := range list {
		h, err := headerElement(element)
		if err != nil {
			return fmt.Errorf("header %d %w", i+1, err)
		}
		m.Properties.Headers = append(m.Properties.Headers, h)
	}
	return nil
}

// headerObject keeps the order of the members, and repeated names.
func headerObject(v json.RawMessage) (headers []client.Header, err error) {
	d := json.NewDecoder(bytes.NewReader(v))
	_, err = d.Token()
	for err == nil && d.More() {
		var name json.Token
		var value json.RawMessage
		if name, err = d.Token(); err == nil {
			err = d.Decode(&value)
		}
		if err == nil && value[0] == '[' {
			err = fmt.Errorf("header %.64q is a list: repeat the header, or write the list as a string", name)
		}
		headers = append(headers, client.Header{Name: fmt.Sprint(name), Value: textOf(value)})
	}
	if len(headers) == 2 && headers[0].Name == "name" && headers[1].Name == "value" {
		err = errors.New(`"headers" could be one header or two: write it as a list`)
	}
	return headers, err
}

// headerElement reads an element of a list. Its errors continue a sentence.
func headerElement(v json.RawMessage) (h client.Header, err error) {
	var pair []json.RawMessage
	if v[0] == '[' && json.Unmarshal(v, &pair) == nil && len(pair) == 2 && pair[0][0] == '"' {
		return client.Header{Name: string(textOf(pair[0])), Value: textOf(pair[1])}, nil
	}
	var fields map[string]skipped
	var in struct {
		Name, Key, Value json.RawMessage
		ValueBase64      json.RawMessage `json:"value_base64"`
	}
	if json.Unmarshal(v, &fields) != nil || json.Unmarshal(v, &in) != nil {
		return h, fmt.Errorf("is %.64s: %s", v, headerForms)
	}
	name, nameField := in.Name, "name"
	if absent(name) { // Kafka's tools call it key
		name, nameField = in.Key, "key"
	}
	if absent(name) || name[0] != '"' {
		return h, errors.New(`has no "name": ` + headerForms)
	}
	for field := range fields {
		if !isOneOf(field, nameField, "name", "value", "value_base64") {
			return h, fmt.Errorf("has the unknown field %.64q: %s",
				field, Advice(field, []string{"name", "value", "value_base64"}))
		}
	}
	h.Name = string(textOf(name))
	h.Value, err = textOrBinary("value", in.Value, in.ValueBase64)
	if err != nil {
		return h, fmt.Errorf("is invalid: %w", err)
	}
	return h, nil
}

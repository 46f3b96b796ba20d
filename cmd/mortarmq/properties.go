package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
)

// propertiesJSON is client.Properties as JSON. A message without properties has none of these fields.
type propertiesJSON struct {
	Headers    []headerJSON `json:"headers,omitempty"` // a list, because order matters and names may repeat
	Tag        string       `json:"tag,omitempty"`
	ID         string       `json:"id,omitempty"`
	ProducedAt string       `json:"produced_at,omitempty"`
	NullValue  bool         `json:"null_value,omitempty"`
	EmptyKey   bool         `json:"empty_key,omitempty"`
}

// headerJSON has neither kind of value if the header's is null.
type headerJSON struct {
	Name        *string `json:"name"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
}

func propertiesOf(p client.Properties) propertiesJSON {
	j := propertiesJSON{Tag: p.Tag, ID: p.ID, ProducedAt: optionalUTC(p.Time), NullValue: p.NullValue, EmptyKey: p.EmptyKey}
	for _, h := range p.Headers {
		header := headerJSON{Name: &h.Name}
		if h.Value != nil {
			header.Value, header.ValueBase64 = textOrBase64(h.Value)
		}
		j.Headers = append(j.Headers, header)
	}
	return j
}

// optionalUTC is empty for the zero time. A year that RFC 3339 cannot express is given as Unix milliseconds.
func optionalUTC(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	if year := t.UTC().Year(); year < 0 || year > 9999 {
		return strconv.FormatInt(t.UnixMilli(), 10)
	}
	return utc(uint64(t.UnixMilli()))
}

// properties is the inverse of propertiesOf.
func (j *propertiesJSON) properties() (p client.Properties, err error) {
	p = client.Properties{Tag: j.Tag, ID: j.ID, NullValue: j.NullValue, EmptyKey: j.EmptyKey}
	if ms, notNumber := strconv.ParseInt(j.ProducedAt, 10, 64); notNumber == nil && optionalUTC(time.UnixMilli(ms)) == j.ProducedAt {
		p.Time = time.UnixMilli(ms)
	} else if j.ProducedAt != "" {
		if p.Time, err = time.Parse(time.RFC3339Nano, j.ProducedAt); err != nil {
			return p, fmt.Errorf(`"produced_at" is %.64q: use a time such as 2026-01-31T12:00:00Z`, j.ProducedAt)
		}
	}
	for i, h := range j.Headers {
		if h.Name == nil {
			return p, fmt.Errorf(`header %d has no "name"`, i+1)
		}
		value, err := fieldBytes("value", h.Value, h.ValueBase64)
		if err != nil {
			return p, fmt.Errorf("header %d: %w", i+1, err)
		}
		p.Headers = append(p.Headers, client.Header{Name: *h.Name, Value: value})
	}
	return p, nil
}

// propertyFlags are the flags of pub that give every message properties.
type propertyFlags struct {
	headers []client.Header
	tag, id string
}

func (p *propertyFlags) add(f *pflag.FlagSet) {
	f.Func("header", "add this `name=value` header to every message; may be repeated", func(s string) error {
		name, value, found := strings.Cut(s, "=")
		if !found || name == "" {
			return errors.New("use name=value")
		}
		p.headers = append(p.headers, client.Header{Name: name, Value: []byte(value)})
		return nil
	})
	f.StringVar(&p.tag, "tag", "", "tag for every message, up to 255 bytes")
	f.StringVar(&p.id, "id", "", "message id for every message, up to 255 bytes; it does not deduplicate")
}

// apply adds the headers to a message's own, and replaces its tag and id.
func (p *propertyFlags) apply(to *client.Properties) {
	to.Tag, to.ID = cmp.Or(p.tag, to.Tag), cmp.Or(p.id, to.ID)
	if len(to.Headers) == 0 {
		to.Headers = p.headers
	} else {
		to.Headers = append(to.Headers, p.headers...)
	}
}

// propertyFields lists the properties that a message has, for output as names and values.
func propertyFields(p client.Properties) (fields fieldList) {
	for _, h := range p.Headers {
		fields = fields.with("header", headerText(h.Name, payload{bytes: h.Value}))
	}
	if p.Tag != "" {
		fields = fields.with("tag", strconv.Quote(p.Tag))
	}
	if p.ID != "" {
		fields = fields.with("id", strconv.Quote(p.ID))
	}
	if !p.Time.IsZero() {
		fields = fields.with("produced_at", optionalUTC(p.Time))
	}
	if p.NullValue {
		fields = fields.with("null_value", true)
	}
	return fields
}

func headerText(name string, value payload) string {
	if value.bytes == nil {
		return fmt.Sprintf("%q=null", name)
	}
	return fmt.Sprintf("%q=%v", name, value)
}

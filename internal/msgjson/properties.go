package msgjson

import (
	"fmt"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// Properties is client.Properties as JSON. A message without properties has none of these fields.
type Properties struct {
	Headers    []Header `json:"headers,omitempty"` // a list, because order matters and names may repeat
	Tag        string   `json:"tag,omitempty"`
	ID         string   `json:"id,omitempty"`
	ProducedAt string   `json:"produced_at,omitempty"`
	NullValue  bool     `json:"null_value,omitempty"`
	EmptyKey   bool     `json:"empty_key,omitempty"`
}

// Header has neither kind of value if the header's is null.
type Header struct {
	Name        *string `json:"name"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
}

// PropertiesOf converts a message's properties.
func PropertiesOf(p client.Properties) Properties {
	j := Properties{Tag: p.Tag, ID: p.ID, ProducedAt: Time(p.Time), NullValue: p.NullValue, EmptyKey: p.EmptyKey}
	for _, h := range p.Headers {
		header := Header{Name: &h.Name}
		if h.Value != nil {
			header.Value, header.ValueBase64 = textOrBase64(h.Value)
		}
		j.Headers = append(j.Headers, header)
	}
	return j
}

// Time formats t in UTC. It is empty for the zero time. A year that RFC 3339 cannot express is given as Unix milliseconds.
func Time(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	if year := t.UTC().Year(); year < 0 || year > 9999 {
		return strconv.FormatInt(t.UnixMilli(), 10)
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z07:00")
}

// UnixMilli is Time for Unix milliseconds.
func UnixMilli(ms uint64) string { return Time(time.UnixMilli(int64(ms))) }

// Decode is the inverse of PropertiesOf.
func (j *Properties) Decode() (p client.Properties, err error) {
	p = client.Properties{Tag: j.Tag, ID: j.ID, NullValue: j.NullValue, EmptyKey: j.EmptyKey}
	if ms, notNumber := strconv.ParseInt(j.ProducedAt, 10, 64); notNumber == nil && Time(time.UnixMilli(ms)) == j.ProducedAt {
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

package msgjson

import (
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

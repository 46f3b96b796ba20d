package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"

	units "github.com/mortarmq/mortarmq/internal/parse"
	"github.com/mortarmq/mortarmq/internal/spelling"
)

// unit says how to read the keys that end in suffix. Every int64 setting has one.
type unit struct {
	suffix string
	parse  func(string) (int64, error)
	hint   string
}

var knownUnits = []unit{
	{"_ms", durationIn(time.Millisecond), `use a whole number of milliseconds, or a string such as "30s"`},
	{"_us", durationIn(time.Microsecond), `use a whole number of microseconds, or a string such as "50us"`},
	{"_bytes", parseSize, `use a whole number of bytes, or a string such as "64MiB"`},
	{"_bytes_per_second", parseRate, `use a whole number of bytes, or a string such as "8MiB"`},
}

// unit returns nil for a setting that has none.
func (s *setting) unit() *unit {
	for i := range knownUnits {
		if strings.HasSuffix(s.key, knownUnits[i].suffix) {
			return &knownUnits[i]
		}
	}
	return nil
}

func durationIn(base time.Duration) func(string) (int64, error) {
	return func(text string) (int64, error) { return units.DurationIn(text, base) }
}

func parseRate(text string) (int64, error) { return parseSize(strings.TrimSuffix(text, "/s")) }

func parseSize(text string) (int64, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, nil // may have a sign; Validate checks the range
	}
	n, err := units.Size(text)
	if n > math.MaxInt64 {
		return 0, units.ErrRange
	}
	return int64(n), err
}

// setJSON sets the field from the value in a file.
func (s *setting) setJSON(c *Config, raw json.RawMessage) error {
	if string(raw) == "null" {
		return fmt.Errorf("%s is null: leave it out to get the default", s.key)
	}
	if text := ""; s.unit() != nil && json.Unmarshal(raw, &text) == nil {
		return s.set(c, text)
	}
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.DisallowUnknownFields()
	field := reflect.ValueOf(s.field(c)).Elem()
	before := field.Interface()
	if err := dec.Decode(s.field(c)); err != nil {
		field.Set(reflect.ValueOf(before)) // it may have been set in part
		if key, unknown := strings.CutPrefix(err.Error(), "json: unknown field "); unknown {
			key, hint := strings.Trim(key, `"`), ""
			if near := spelling.Nearest(key, peerKeys); near != "" {
				hint = fmt.Sprintf(" (did you mean %s?)", near)
			}
			return fmt.Errorf("%s: unknown key: %s%s: %s", s.key, key, hint, s.wants(c))
		}
		if s.key == "auth_token_digests" { // do not echo what may be a token
			return fmt.Errorf("%s has the wrong type: %s", s.key, s.wants(c))
		}
		return fmt.Errorf("%s is %s: %s", s.key, shorten(string(raw)), s.wants(c))
	}
	return nil
}

// set sets the field from a flag or a variable.
func (s *setting) set(c *Config, text string) error {
	wrong := func() error { return fmt.Errorf("%s is %q: %s", s.key, shorten(text), s.wants(c)) }
	if f, isString := s.field(c).(*string); isString {
		*f = text // a path may begin or end with a space
		return nil
	}
	text = strings.TrimSpace(text)
	switch f := s.field(c).(type) {
	case *bool:
		v, err := strconv.ParseBool(text)
		if err != nil {
			return wrong()
		}
		*f = v
	case *AutoBool:
		if f.parse(text) != nil {
			return wrong()
		}
	case *int:
		v, err := strconv.Atoi(text)
		if err != nil {
			return wrong()
		}
		*f = v
	case *int64:
		v, err := s.unit().parse(text)
		if err != nil {
			return fmt.Errorf("%s is %q: %w", s.key, shorten(text), err)
		}
		*f = v
	case *[]string:
		if isJSONList(text) {
			return s.setJSON(c, json.RawMessage(text))
		}
		*f = splitList(text)
	case *[]int:
		if isJSONList(text) {
			return s.setJSON(c, json.RawMessage(text))
		}
		list := []int{}
		for _, part := range splitList(text) {
			v, err := strconv.Atoi(part)
			if err != nil {
				return wrong()
			}
			list = append(list, v)
		}
		*f = list
	case *[]Peer:
		return s.setJSON(c, json.RawMessage(text))
	default:
		panic(fmt.Sprintf("mortard: %s has a field of type %T", s.key, f))
	}
	return nil
}

// keyword normalizes a value that is one of a few fixed words.
func keyword(text string) string { return strings.ToLower(strings.TrimSpace(text)) }

func isJSONList(text string) bool { return strings.HasPrefix(text, "[") && json.Valid([]byte(text)) }

func splitList(text string) []string {
	list := []string{}
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			list = append(list, part)
		}
	}
	return list
}

// wants describes the expected form of a value.
func (s *setting) wants(c *Config) string {
	switch s.field(c).(type) {
	case *bool:
		return "use true or false"
	case *AutoBool:
		return `use "auto", true or false`
	case *int64:
		return s.unit().hint
	case *int:
		return "use a whole number"
	case *[]string:
		return `use a list of strings, such as ["a", "b"]`
	case *[]int:
		return "use a list of numbers, such as [0, 1, 2]"
	case *[]Peer:
		return `use a list of {"node_id": 0, "addr": "host:7189", "client_addr": "host:7188"}`
	default:
		return "use a string"
	}
}

func shorten(text string) string {
	const most = 60
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "..."
}

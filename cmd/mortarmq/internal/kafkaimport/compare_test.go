package kafkaimport

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
)

type listSource []message

func (l *listSource) removed(int64) bool { return false }

func (l *listSource) next(context.Context) (*message, error) {
	if len(*l) == 0 {
		return nil, nil
	}
	m := &(*l)[0]
	*l = (*l)[1:]
	return m, nil
}

// parseLog reads a word for each offset: "key=value", a key alone for a tombstone, or "-" for no message.
func parseLog(text string) *listSource {
	var list listSource
	for i, word := range strings.Fields(text) {
		key, value, hasValue := strings.Cut(word, "=")
		m := message{offset: int64(i), key: []byte(key)}
		if hasValue {
			m.value = []byte(value)
		}
		if word != "-" {
			list = append(list, m)
		}
	}
	return &list
}

func TestComparison_ExcusesOnlyWhatCompactionRemoves(t *testing.T) {
	for _, c := range []struct {
		kafka, copied string
		compacted     bool
		want          string
	}{
		{"a=1 - c=1 d=1", "- b=1 c=2 d=1", false, "0 missing,1 extra,2 changed"},
		{"a=", "a", false, "0 changed"},
		{"- a=2", "a=1 a=2", false, "0 extra"},
		{"- a=2", "a=1 a=2", true, ""},
		{"- - b=1", "a=1 a b=1", true, ""},
		{"- - b=1", "a=1 - b=1", true, "0 extra"},
		{"- b=1", "a=1 b=1 a=2", true, ""},
		{"a=1 a=2", "- a=2", true, "0 missing"},
		{"- - - - - - a=2 b=2 d=2 e=2 f=2 g=1", "a=1 b=1 c=1 d=1 e=1 f=1 a=2 b=2 d=2 e=2 f=2 g=2", true,
			"11 changed,2 extra"},
	} {
		for _, maxKeys := range []int{1, maxPendingKeys} {
			var got []string
			compared := comparison{
				open: func() (messageSource, messageSource) { return parseLog(c.kafka), parseLog(c.copied) },
				end:  int64(len(strings.Fields(c.kafka))), compacted: c.compacted, maxKeys: maxKeys,
				report:   func(offset int64, kind, _ string) { got = append(got, fmt.Sprint(offset, " ", kind)) },
				compared: func() {},
			}
			err := compared.run(t.Context())
			slices.Sort(got)
			if err != nil || strings.Join(got, ",") != c.want {
				t.Errorf("%q and %q with %d keys: got %q, %v, want %q", c.kafka, c.copied, maxKeys, got, err, c.want)
			}
		}
	}
}

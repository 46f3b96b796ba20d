package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// A surface is a set of named facts that a program can observe, such as a flag's default or a command's exit code.
type surface map[string]string

// brokenBy lists the facts of s that next has lost or changed. Additions are compatible.
func (s surface) brokenBy(next surface) (breaks []string) {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if value, ok := next[name]; !ok {
			breaks = append(breaks, fmt.Sprintf("%s: missing, was %q", name, s[name]))
		} else if value != s[name] {
			breaks = append(breaks, fmt.Sprintf("%s: is %q, was %q", name, value, s[name]))
		}
	}
	return breaks
}

// compare reports every break.
func compare(t *testing.T, released, next surface, minFacts int) {
	t.Helper()
	released.wantFacts(t, minFacts)
	for _, b := range released.brokenBy(next) {
		t.Error(b)
	}
}

// wantFacts keeps a collector that finds nothing from passing.
func (s surface) wantFacts(t *testing.T, minFacts int) {
	t.Helper()
	if len(s) < minFacts {
		t.Errorf("collected only %d facts from the release, want at least %d", len(s), minFacts)
	}
}

// addJSON records every value in a stream of JSON documents. For fields that are volatile, it records only the type.
// It leaves out the time lag, which is absent until the broker has sampled it; awaitTimeLags checks that field.
func (s surface) addJSON(name, text string, volatile func(field string) bool) {
	var add func(path, field string, value any)
	add = func(path, field string, value any) {
		switch value := value.(type) {
		case map[string]any:
			s[path] = "object"
			for key, v := range value {
				if key != timeLagField {
					add(path+"."+key, key, v)
				}
			}
		case []any:
			s[path] = fmt.Sprintf("array of %d", len(value))
			for i, v := range value {
				add(fmt.Sprintf("%s[%d]", path, i), field, v)
			}
		default:
			if s[path] = fmt.Sprintf("%T", value); !volatile(field) {
				s[path] += fmt.Sprint(" ", value)
			}
		}
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	for n := 0; ; n++ {
		var document any
		if err := decoder.Decode(&document); err != nil {
			s[name+" JSON"] = fmt.Sprintf("%d documents, then %v", n, err)
			return
		}
		add(fmt.Sprintf("%s #%d", name, n), "", document)
	}
}

func TestSurface_OnlyAdditionsAndVolatileValuesMayDiffer(t *testing.T) {
	collect := func(text string) surface {
		s := surface{}
		s.addJSON("output", text, func(field string) bool { return field == "seconds" })
		return s
	}
	released := collect(`[{"lag":1,"seconds":2}]`)
	for text, compatible := range map[string]bool{
		`[{"lag":1,"seconds":3,"new":0}]`: true,
		`[{"seconds":2}]`:                 false,
		`[{"lag":2,"seconds":2}]`:         false,
		`[{"lag":"1","seconds":2}]`:       false,
		`[{"lag":1,"seconds":"2"}]`:       false,
		`[{"lag":1,"seconds":2},{}]`:      false,
		`[{"lag":1,"seconds":2}] warning`: false,
	} {
		if breaks := released.brokenBy(collect(text)); (len(breaks) == 0) != compatible {
			t.Errorf("%s: got breaks %q, want compatible = %v", text, breaks, compatible)
		}
	}
}

package messages

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// keyedLine is a line that --key-separator has split.
type keyedLine struct {
	key, value, separator []byte
	first                 bool
}

// table reports whether the separator is one that spreadsheets write.
func (l *keyedLine) table() bool {
	return len(l.separator) == 1 && bytes.ContainsAny(l.separator, ",;\t")
}

// endsInQuotes reports whether a CSV reader would continue the row on the next line.
func (l *keyedLine) endsInQuotes() bool {
	quote := []byte(`"`)
	if bytes.Count(l.value, quote)%2 == 0 || !utf8.Valid(l.value) || json.Valid(l.value) {
		return false
	}
	return bytes.HasPrefix(l.value, quote) || bytes.Contains(l.value, slices.Concat(l.separator, quote))
}

// suspicion is a sign that a keyed line was written for a CSV reader or for people. Such a line is published as it is,
// because its bytes may be meant, but pub says so.
type suspicion struct {
	cause string
	found func(*keyedLine) bool
}

var suspicions = []suspicion{
	{"quotes are part of the key and do not protect a separator", func(l *keyedLine) bool {
		return bytes.HasPrefix(bytes.TrimLeft(l.key, " "), []byte(`"`))
	}},
	{"a quote is left open, but quotes do not protect a line break", (*keyedLine).endsInQuotes},
	{"quotes are part of the value", func(l *keyedLine) bool {
		return l.table() && bytes.HasPrefix(l.value, []byte(`"`)) &&
			(bytes.Contains(l.value, l.separator) || bytes.Contains(l.value, []byte(`""`)))
	}},
	{"spaces are part of the key and the value", func(l *keyedLine) bool {
		return bytes.HasPrefix(l.key, []byte(" ")) || bytes.HasSuffix(l.key, []byte(" ")) ||
			bytes.HasPrefix(l.value, []byte(" "))
	}},
	{"a title or an empty row is a message too", func(l *keyedLine) bool {
		return l.table() && (l.first || len(l.key) == 0) && len(bytes.Trim(l.value, ",;\t")) == 0
	}},
	{"a separator at the end is part of the value", func(l *keyedLine) bool {
		return l.table() && bytes.HasSuffix(l.value, l.separator)
	}},
}

// keyedChecker reports each suspicion once.
type keyedChecker struct {
	reported []int
	line     keyedLine
	checked  bool
}

// check returns the cause for a warning about the next line, or "".
func (c *keyedChecker) check(key, value, separator []byte) string {
	if string(separator) == `\t` {
		separator = tab
	}
	c.line, c.checked = keyedLine{key, value, separator, !c.checked}, true
	i := slices.IndexFunc(suspicions, func(s suspicion) bool { return s.found(&c.line) })
	if i < 0 || slices.Contains(c.reported, i) {
		return ""
	}
	c.reported = append(c.reported, i)
	return suspicions[i].cause
}

var tab = []byte("\t")

package enginetest

import (
	"slices"
	"strings"
	"sync"
)

// LogLines keeps what is logged.
type LogLines struct {
	mu   sync.Mutex
	text []string
}

func (l *LogLines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, string(b))
	return len(b), nil
}

// Has reports whether a line has all of the parts.
func (l *LogLines) Has(parts ...string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.text, func(line string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	})
}

// Count returns how many lines have the text.
func (l *LogLines) Count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(strings.Join(l.text, ""), text)
}

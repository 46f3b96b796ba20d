package main

import (
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
)

// tablePage is how many streamed rows are held back to size the columns.
const tablePage = 256

// tabular reports whether results are printed as tables.
func (a *app) tabular() bool { return a.terminal && !a.json }

// writePairs prints lines of a name, a tab and a value, aligned on a terminal.
func (a *app) writePairs(lines []byte) error {
	if !a.tabular() {
		return a.write(lines)
	}
	t := cli.NewTable()
	for line := range strings.Lines(string(lines)) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		t.Add(name, value)
	}
	return a.write(t.Render())
}

// noteEmpty takes the place of a table without rows.
func noteEmpty[T any](a *app) {
	var row T
	if hinter, ok := any(row).(interface{ whenEmpty() string }); ok {
		a.note("%s", hinter.whenEmpty())
	} else {
		a.note("nothing to list")
	}
}

func (topicRow) whenEmpty() string { return "no topics; create one with 'mortarmq topics create NAME'" }

func (groupRow) whenEmpty() string {
	return "no consumer groups; 'mortarmq sub TOPIC --group NAME' creates one"
}

func (memberRow) whenEmpty() string {
	return "the group has no members; 'mortarmq sub TOPIC --group NAME' joins it"
}

func (letterRow) whenEmpty() string {
	return "no matching dead letters; a message becomes one when it is rejected or has used all its attempts"
}

package invocation

import (
	"strings"
	"testing"
)

type groupRow struct {
	Group string `json:"group"`
	Topic string `json:"topic"`
	Lag   uint64 `json:"lag"`
	State string `json:"state"`
}

func (groupRow) WhenEmpty() string { return "no groups" }

func TestPrintRows_TableOnlyOnATerminal(t *testing.T) {
	rows := []groupRow{{"日本語の", "a\x1b[2J\n", 7, ""}, {"g", "orders", 12345, "stable"}}
	for _, c := range []struct {
		terminal, json bool
		rows           []groupRow
		stdout, stderr string
	}{
		{true, false, rows, "" +
			"GROUP     TOPIC         LAG  STATE\n" +
			"日本語の  a\\x1b[2J\\n      7  -\n" +
			"g         orders      12345  stable\n", ""},
		{false, false, rows[1:], "g\torders\t12345\tstable\n", ""},
		{true, true, rows[1:], `[{"group":"g","topic":"orders","lag":12345,"state":"stable"}]` + "\n", ""},
		{true, false, nil, "", "mortarmq: " + groupRow{}.WhenEmpty() + "\n"},
		{false, false, nil, "", ""},
	} {
		var stdout, stderr strings.Builder
		inv := &Invocation{Stdout: &stdout, Stderr: &stderr, Terminal: c.terminal, JSON: c.json}
		if err := PrintRows(inv, c.rows); err != nil || stdout.String() != c.stdout || stderr.String() != c.stderr {
			t.Errorf("%+v: %v\n%s%s", c, err, &stdout, &stderr)
		}
	}
}

func TestRowWriter_RepeatsTheHeaderOnlyWhenAColumnGrows(t *testing.T) {
	var stdout strings.Builder
	w := NewRowWriter[groupRow](&Invocation{Stdout: &stdout, Terminal: true})
	for i := range 2*tablePage + 1 {
		row := groupRow{"g", "t", 1, "empty"}
		if i == 2*tablePage {
			row.Group = "a-longer-name"
		}
		if err := w.Row(row); err != nil {
			t.Fatal(err)
		}
	}
	if lines := strings.Count(stdout.String(), "\n"); lines != 2*tablePage+1 {
		t.Errorf("%d lines before the end, want two pages and one header", lines)
	}
	if err := w.End(); err != nil || !strings.HasSuffix(stdout.String(), "GROUP          TOPIC  LAG  STATE\na-longer-name  t        1  empty\n") {
		t.Errorf("%v\n%s", err, &stdout)
	}
}

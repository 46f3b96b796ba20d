package upgrade

import (
	"encoding/json"
	"strings"
)

// These are the released ids of ledger tables. The working tree's constants would follow a change.
const (
	dedupTable  = 12
	cancelTable = 13
	leaseTable  = 16
)

// A dumpLine is a line of `mortarmq dump --json`, with the fields that the tests use.
type dumpLine struct {
	Type, Item   string
	Table        int
	Round        uint64
	TopicID      uint16 `json:"topic_id"`
	NextSequence uint64 `json:"next_sequence"`
	Current      bool
}

// dump returns what the release finds in files or directories of a node. It ignores the exit code, because a running
// or killed broker may have left a torn write.
func (d *deployment) dump(paths ...string) (lines []dumpLine) {
	d.t.Helper()
	out := execute(d.t, nil, "", d.release.mortarmq, append([]string{"dump", "--json"}, paths...)...).stdout
	for text := range strings.Lines(out) {
		var line dumpLine
		check(d.t, json.Unmarshal([]byte(text), &line))
		lines = append(lines, line)
	}
	return lines
}

// wantTables fails unless a stopped node has rows of each of these ledger tables, in a record or in a checkpoint.
func (d *deployment) wantTables(node int, tables ...int) {
	d.t.Helper()
	stored := map[int]bool{}
	for _, line := range d.dump(d.Nodes[node].DataDir) {
		if line.Type == "table" || strings.EqualFold(line.Item, "put") {
			stored[line.Table] = true
		}
	}
	for _, table := range tables {
		if !stored[table] {
			d.t.Fatalf("%s has stored no row of ledger table %d", d.launched.name, table)
		}
	}
}

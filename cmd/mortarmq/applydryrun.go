package main

import (
	"strings"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// printPlans prints the result of apply --dry-run, and names the keys that would change on standard error.
func printPlans(inv *invocation.Invocation, plans []topicPlan) error {
	var rows []applyRow
	note := func(path string, keys []string) {
		if len(keys) > 0 {
			inv.Note("%s: would change %s", path, strings.Join(keys, ", "))
		}
	}
	for _, t := range plans {
		rows = append(rows, applyRow{plannedResult(t.exists, t.changes || t.grows), t.name, ""})
		note("topics."+t.name, t.changedKeys)
		if t.grows {
			inv.Note("topics.%s: would grow to %d partitions, which moves keys and cannot be undone", t.name, t.partitions)
		}
		for _, g := range t.groupPlans {
			rows = append(rows, applyRow{plannedResult(g.exists, g.changes), t.name, g.name})
			note("topics."+t.name+".groups."+g.name, g.changedKeys)
		}
	}
	return invocation.PrintRows(inv, rows)
}

func plannedResult(exists, changes bool) string {
	switch {
	case !exists:
		return "would_create"
	case changes:
		return "would_change"
	}
	return "unchanged"
}

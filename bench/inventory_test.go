package bench

import (
	"slices"
	"strings"
	"testing"
)

func TestInventory_DescribesExactlyWhatExists(t *testing.T) {
	check := func(entries []inventoryEntry, names []string) {
		for _, name := range names {
			if !slices.ContainsFunc(entries, func(e inventoryEntry) bool { return e.matches(name) }) {
				t.Errorf("%s has no description", name)
			}
		}
		for _, e := range entries {
			for pattern := range strings.FieldsSeq(e.patterns) {
				if !slices.ContainsFunc(names, inventoryEntry{patterns: pattern}.matches) {
					t.Errorf("%s matches nothing", pattern)
				}
			}
		}
	}
	check(rowInventory, VersusRows())
	check(workloadInventory, Workloads)
}

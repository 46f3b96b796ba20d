package rows

import (
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/systems"
)

func TestInventory_DescribesExactlyWhatExists(t *testing.T) {
	names := Names()
	for _, name := range names {
		if !slices.ContainsFunc(rowInventory, func(e inventoryEntry) bool { return e.matches(name) }) {
			t.Errorf("%s has no description", name)
		}
	}
	for _, e := range rowInventory {
		for pattern := range strings.FieldsSeq(e.patterns) {
			if !slices.ContainsFunc(names, inventoryEntry{patterns: pattern}.matches) {
				t.Errorf("%s matches nothing", pattern)
			}
		}
	}
}

func TestRows_HaveDistinctNamesAndKnownSystems(t *testing.T) {
	taken := SetNames()
	for _, r := range All() {
		if slices.Contains(taken, r.Name) {
			t.Errorf("%s also names another row or a set", r.Name)
		}
		taken = append(taken, r.Name)
		for _, name := range r.Systems {
			if !slices.Contains(systems.Names(), name) {
				t.Errorf("%s has the unknown system %s", r.Name, name)
			}
		}
	}
}

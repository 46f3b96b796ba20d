package plant

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// damageImport damages what was read from the imported topic, and confirms some entries a second time.
func (t *trial) damageImport() (faults []fault) {
	t.Import.Reads = slices.Clone(t.Import.Reads)
	for i := range t.Import.Reads {
		faults = append(faults, t.damageRead(&t.Import.Reads[i])...)
	}
	t.Import.Appends = slices.Clip(t.Import.Appends)
	for i, a := range t.Import.Appends {
		if i%rounds == t.round {
			t.Import.Appends = append(t.Import.Appends, a)
			restorable := slices.ContainsFunc(t.Rollbacks, func(r check.Rollback) bool {
				return a.Told > r.From && a.Sent < r.To
			})
			faults = append(faults, fault{check.Imported, fmt.Sprint("entry ", a.At, " confirmed"), restorable})
		}
	}
	return faults
}

// damageRead loses, repeats or renumbers this round's messages, and fills the gaps before them.
func (t *trial) damageRead(r *check.Read) (faults []fault) {
	expect := func(verb string, what any) {
		faults = append(faults, fault{rule: check.Imported, words: fmt.Sprintf("%s %s %v", r.Reader, verb, what)})
	}
	var damaged []check.Entry
	for i, e := range r.Log {
		if i%rounds != t.round {
			damaged = append(damaged, e)
			continue
		}
		before := check.Position{Partition: e.At.Partition, Sequence: e.At.Sequence - 1}
		if i > 0 && r.Log[i-1].At != before {
			damaged = append(damaged, check.Entry{At: before})
			expect("invents", before)
		}
		switch i / rounds % 3 {
		case 0:
			expect("lacks", e.ID())
		case 1:
			damaged = append(damaged, e, e)
			expect("repeats", e.ID())
		default:
			e.At.Sequence++
			damaged = append(damaged, e)
			expect("moves", e.ID())
		}
	}
	r.Log = damaged
	return faults
}

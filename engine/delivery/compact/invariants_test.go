package compact

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
)

func TestInvariants_APassThatWouldLoseMessagesStopsTheNode(t *testing.T) {
	for fault, tc := range map[string]struct {
		invariant  string
		breakState func(r *rig, ps *pass)
	}{
		"the start was not scanned": {"compact.pass_covers_trim", func(_ *rig, ps *pass) { ps.first++ }},
		"survivors are skipped":     {"compact.survivors_committed", func(_ *rig, ps *pass) { ps.nextSeq += 70 }},
		"a row is deleted": {"compact.survivors_committed", func(r *rig, _ *pass) {
			r.store.writeParcel(nil, nil, r.part.parcels[:1], false, func(error) {})
		}},
	} {
		t.Run(fault, func(t *testing.T) {
			r := newRig(t, scaledLimits)
			r.publish(1000, ascending)
			r.check()
			for len(r.part.parcels) == 0 {
				if !r.turn() {
					t.Fatal("the pass has written no parcel")
				}
			}
			tc.breakState(r, r.part.pass)
			invarianttest.Want(t, tc.invariant, r.settle)
			if first := r.part.log.First; first != 1 {
				t.Errorf("the partition was trimmed to %d", first)
			}
		})
	}
}

func TestInvariants_TrimmingAParcelInUseStopsTheNode(t *testing.T) {
	r := newRig(t, scaledLimits)
	r.publish(1000, ascending)
	r.compact()
	r.tidy()
	r.part.parcels = r.part.parcels[1:]
	invarianttest.Want(t, "compact.trim_spares_replacements", r.tidy)
}

package groups

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// heldHost keeps the transaction coordinator's last write until the test ends it. It has no ranges.
type heldHost struct {
	kafkatxn.Host
	last kafkatxn.Write
}

func (*heldHost) Now() time.Duration           { return 0 }
func (*heldHost) AgingMs(time.Duration) uint64 { return 0 }
func (*heldHost) WallMs() uint64               { return 0 }
func (h *heldHost) Write(w kafkatxn.Write)     { h.last = w }

// startStaging submits an offset of a group in a transaction, and never completes the write.
func (r *rig) startStaging(group string) {
	h, c := &heldHost{}, kafkatxn.Caller{ID: "app", Producer: kafkatxn.NoProducer, Begins: true}
	m, err := kafkatxn.New(h, nil, nil)
	expect(r, err, nil)
	m.Init(c, time.Hour, 1, func(p kafkatxn.Producer, _ kafkatxn.Code) { c.Producer = p })
	h.last.OnStored(nil)
	m.Stage(c, offsetRows(group, map[partition]committedOffset{first: {nextOffset: 5}}), func(code kafkatxn.Code) {
		r.Fatalf("staging ended with code %d", code)
	})
	r.stagedOffsetAccess = func(f func(*kafkatxn.Machine)) error {
		f(m)
		return nil
	}
}

func TestStaged_AStuckTransactionDelaysOnlyItsOwnOffsets(t *testing.T) {
	withRig(t, func(r *rig) {
		r.startStaging("billing")
		began := time.Now()
		expect(r, r.set("other", 9), 0)
		expect(r, r.set("billing", 9), api.ErrCoordinatorNotAvailable)
		expect(r, time.Since(began), overrideStagedTimeout)
		expect(r, r.get("billing"), -1)
	})
}

func TestStaged_OffsetsKeepTheirGroupFromExpiring(t *testing.T) {
	withRig(t, func(r *rig) {
		expect(r, r.set("billing", 1), 0)
		expect(r, r.set("other", 1), 0)
		r.startStaging("billing")
		r.pass(offsetRetention+time.Hour, func() {})
		expect(r, r.get("billing"), 1)
		expect(r, r.get("other"), -1)
	})
}

package compact

import "testing"

func TestPurge_HidesOnlyWhatIsCommitted(t *testing.T) {
	for _, midPass := range []bool{false, true} {
		r := newRig(t, scaledLimits)
		r.publish(500, ascending)
		r.compact()
		if midPass {
			r.publish(250, func(i int) int { return 2 * i })
			for r.check(); r.part.pass.parcelInFlight == nil; {
				r.turn()
			}
		}
		var result error
		r.refuses = func() bool { return true }
		r.part.Purge(func(err error) { result = err })
		r.settle()
		if result == nil {
			t.Fatal("a refused purge has succeeded")
		}
		r.refuses = nil
		r.tidy()
		r.verify()
		r.restart()
		r.verify()

		log := &r.logs[rigTopic]
		oldest := log.OldestReadable()
		r.part.Purge(func(err error) { result = err })
		if log.OldestReadable() != oldest {
			t.Errorf("before the commit, the oldest message is %d, want %d", log.OldestReadable(), oldest)
		}
		r.settle()
		if result != nil || log.OldestReadable() != log.First || ParcelRowCount(r) != 0 {
			t.Errorf("after the purge: error %v, oldest message %d, %d rows", result, log.OldestReadable(), ParcelRowCount(r))
		}
	}
}

package wal

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A sweep that begins with quarantined metadata requests no dedup snapshot, so it must not wait for one later.
func TestStore_CheckpointsResumeAfterMetadataQuarantine(t *testing.T) {
	install := func(s *Store) { s.Install(SnapshotMetadata, 50, 9, []byte("metadata 50"), nil) }
	for _, c := range []struct {
		name     string
		resume   func(*Store)
		midSweep bool
	}{
		{"given up during a sweep", (*Store).GiveUpMetadata, true},
		{"given up after a sweep", (*Store).GiveUpMetadata, false},
		{"installed during a sweep", install, true},
		{"installed after a sweep", install, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newRestartPower(t)
			p.prepare()
			p.f.sweep()
			p.f.close()
			p.d.Damage(testDataDir+"/metadata/"+format.LogName(Metadata, 1, false), format.SegmentHeaderLen+60, 1)
			p.open(p.d)
			defer p.f.kill()
			if p.f.rec.Metadata == nil {
				t.Fatal("the metadata was not quarantined")
			}
			s := p.f.s
			run := func() { // unlike settle, it allows a held operation
				for range 100 {
					p.f.now += DefaultSlicePause
					s.Step(p.f.now)
					p.d.Poll()
				}
			}
			p.fill(3000, p0)
			if c.midSweep {
				s.sweep.syncDirLater(format.StreamDir(testDataDir, 0, p0))
				p.d.Hold(func(op *ring.Op) bool { return op.Kind == ring.SyncDir && strings.Contains(op.Path, "/topics/") })
			}
			s.RequestSweep()
			run()
			if s.Durable() == p.f.j.Flushed() {
				t.Fatal("a checkpoint was written while the metadata was quarantined")
			}

			c.resume(s)
			run()
			if running := s.sweep.phase != sweepIdle; s.checkpointsHeld || running != c.midSweep {
				t.Fatalf("checkpoints held: %v, sweep running: %v; want false, %v", s.checkpointsHeld, running, c.midSweep)
			}
			p.d.Hold(nil)
			p.f.settle()
			if got, want := s.Durable(), p.f.j.Flushed(); got != want {
				t.Errorf("the checkpoint is at round %d, want %d; the sweep is in phase %d", got, want, s.sweep.phase)
			}
		})
	}
}

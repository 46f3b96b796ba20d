package journal

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/invariant/invarianttest"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestInvariants_FireOnABrokenJournal(t *testing.T) {
	// Each case breaks a journal that has flushed its START round. The test then writes another round.
	for name, breakIt := range map[string]func(*Journal){
		"journal.rounds_contiguous":    func(j *Journal) { j.nextRound++ },
		"journal.committed_is_flushed": func(j *Journal) { j.committedRound = j.flushedRound + 1 },
		"journal.write_within_file":    func(j *Journal) { j.writeOffset = 0 },
		"journal.reuse_below_checkpoint": func(j *Journal) {
			j.writeOffset, j.freeFiles[0].lastRound = j.currentFile.Size, j.trimmedUpTo+1
		},
		"journal.newest_round_kept": func(j *Journal) {
			j.writeOffset, j.freeFiles[0].lastRound, j.trimmedUpTo = j.currentFile.Size, j.flushedRound, j.flushedRound
		},
		"journal.flushed_in_order": func(j *Journal) { j.reportFlushed(&Round{Number: j.flushedRound + 2}) },
		"journal.flushed_was_written": func(j *Journal) {
			j.unsubmittedRounds = 1
			j.reportFlushed(&Round{Number: j.flushedRound + 1})
		},
		"journal.run_files_below_checkpoint": func(j *Journal) {
			files, w := &j.splitter.files, &Window{}
			w.lastRound.Store(uint64(files.releasedUpTo + 1))
			files.endedWindows = append(files.endedWindows, w)
			files.removeWindow(j.disk)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := simdisk.New(simdisk.Options{})
			j, _, _ := openJournal(t, d, smallJournal(ring.NewPool(16<<20)), 0)
			invarianttest.Want(t, name, func() {
				breakIt(j)
				newWriter(t, d, j).round(10, p0)
			})
		})
	}
}

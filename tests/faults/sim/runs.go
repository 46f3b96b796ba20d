package sim

import (
	"path"
	"slices"

	"github.com/mortarmq/mortarmq/wal/inspect"
)

// In one of writeOnceRuns runs the nodes write a few records like the large runs of a busy partition
// (engine.Options.TinyRuns): to run files, which become segments. The usual checks apply.
const writeOnceRuns = 3

const (
	runFileLinked = "run file linked as a segment"
	crashWithRuns = "crash with records in run files"
)

func (w *world) writesOnce() bool { return w.seed%writeOnceRuns == 1 }

// lookAtRunFiles notes whether a node that crashes has records in run files.
func (h *host) lookAtRunFiles() {
	hasRecords := func(p string) bool {
		return path.Ext(p) == ".mmr" && inspect.Bytes(p, h.disk.ReadFile(p), func(f inspect.Finding) error {
			if _, ok := f.(*inspect.RecordFound); ok {
				return errFull
			}
			return nil
		}) != nil
	}
	if h.w.writesOnce() && slices.ContainsFunc(h.disk.Paths(), hasRecords) {
		h.w.count(crashWithRuns)
	}
}

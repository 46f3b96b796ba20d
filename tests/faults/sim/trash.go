package sim

import (
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/ring"
)

// In one of trashRuns runs the nodes free even small files through the trash (engine.Options.TinyTrash). The usual
// checks apply, and a rename into the trash counts as a removal.
const trashRuns, trashSeed = 23, 9

const (
	fileShrunk     = "file truncated in the trash"
	startWithTrash = "start with files in the trash"
)

func (w *world) pacesRemovals() bool { return w.seed%trashRuns == trashSeed }

// inTrash reports whether a file awaits its removal.
func inTrash(p string) bool { return strings.HasPrefix(path.Base(path.Dir(p)), ".trash-") }

// lookAtTrash notes whether a node that starts has removals to resume.
func (h *host) lookAtTrash() {
	if h.w.pacesRemovals() && slices.ContainsFunc(h.disk.Paths(), inTrash) {
		h.w.count(startWithTrash)
	}
}

// checkShrink is called before a file is truncated in the trash. No power cut may then undo the rename that put it
// there, which would bring it back damaged.
func (h *host) checkShrink(op *ring.Op) {
	h.w.count(fileShrunk)
	if old := h.disk.UndoableRename(op.Path); old != "" {
		h.w.fail("node %d truncates %s although a power cut can undo its rename from %s", h.id, op.Path, old)
	}
}

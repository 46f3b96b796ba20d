package wal

import (
	"path/filepath"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// SetAsidePrefix begins the names of the directories that ReclaimSetAside looks in.
const SetAsidePrefix = "quarantine-"

// ReclaimSetAside frees space for a resync. From now on, the store removes each of its segments that SetAside moved
// within dataDir as soon as it is replaced, by the rules of Replace.
func (s *Store) ReclaimSetAside(dataDir string) {
	k := s.kept
	if k.setAsideReclaimStarted {
		return
	}
	k.setAsideReclaimStarted = true
	w := &setAsideWalk{s: s}
	// SetAside leaves a directory in each mount point.
	for dir, rest := filepath.Join(s.o.Dir, format.TopicsDir), ""; ; {
		w.visitMountPoint(dir, rest)
		if dir == filepath.Clean(dataDir) || dir == filepath.Dir(dir) {
			break
		}
		dir, rest = filepath.Dir(dir), filepath.Join(filepath.Base(dir), rest)
	}
	w.next()
}

// setAsideWalk finds a store's segments among the data that was set aside, one directory at a time.
type setAsideWalk struct {
	s             *Store
	pendingSteps  []func()
	segmentsFound int
}

// list queues a visit to a directory. A directory that cannot be listed is treated as empty.
func (w *setAsideWalk) list(dir string, visit func(names []string)) {
	w.pendingSteps = append(w.pendingSteps, func() {
		w.s.listDir(dir, func(names []string, _ error) {
			visit(names)
			w.next()
		})
	})
}

func (w *setAsideWalk) next() {
	switch n := len(w.pendingSteps); {
	case w.s.closing.started:
	case n > 0:
		list := w.pendingSteps[n-1]
		w.pendingSteps = w.pendingSteps[:n-1]
		list()
	case w.segmentsFound > 0:
		w.s.log.Warn("the resync is short of disk space; removing segments that were set aside as they are replaced",
			logevent.SetAsideReclaimed.Attr(), "segments", w.segmentsFound)
	}
}

// visitMountPoint looks for data that was set aside in dir, with the topics at the relative path topics.
func (w *setAsideWalk) visitMountPoint(dir, topics string) {
	w.list(dir, func(names []string) {
		for _, name := range names {
			if strings.HasPrefix(name, SetAsidePrefix) {
				w.visitNumbered(filepath.Join(dir, name, topics), w.visitTopic)
				w.emptyTrash(filepath.Join(dir, name, topics, format.TrashName(w.s.o.Journal)))
			}
		}
	})
}

// emptyTrash removes the files that awaited removal when they were set aside.
func (w *setAsideWalk) emptyTrash(dir string) {
	if !w.s.o.PaceRemovals {
		return
	}
	w.list(dir, func(names []string) {
		for _, name := range names {
			w.s.Discard(filepath.Join(dir, name))
		}
	})
}

// visitNumbered visits the subdirectories whose names are ids.
func (w *setAsideWalk) visitNumbered(dir string, visit func(dir string, id uint16)) {
	w.list(dir, func(names []string) {
		for _, name := range names {
			if id, ok := format.ParseID(name); ok {
				visit(filepath.Join(dir, name), id)
			}
		}
	})
}

func (w *setAsideWalk) visitTopic(dir string, topic uint16) {
	w.visitNumbered(dir, func(dir string, partition uint16) {
		w.list(dir, func(names []string) {
			for _, f := range segmentFiles(StreamID{Kind: Messages, Topic: topic, Partition: partition}, dir, names) {
				f.setAside = true
				w.s.kept.add(f)
				w.segmentsFound++
			}
		})
	})
}

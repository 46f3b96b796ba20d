package wal

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// topicDeleter removes the files of deleted topics.
type topicDeleter struct {
	s    *Store
	list []*topicDeletion
	// lastSerial is the highest number used in the name of a deleted topic's directory.
	lastSerial int
}

// stepsPerPartition is the least that removing a partition takes: a listing, a segment, and a listing that ends with
// the removal of its directory.
const stepsPerPartition = 3

// dropPhase is the progress of a topicDeletion.
type dropPhase uint8

const (
	// dropWaiting waits until no file of the topic is being created or written.
	dropWaiting dropPhase = iota
	// dropRenaming durably renames the topic's directory.
	dropRenaming
	// dropSweeping waits for a checkpoint table that omits the topic. Files may be removed only then, because recovery
	// treats a listed partition without files as corrupt.
	dropSweeping
	// dropRemoving removes the files one at a time. A shutdown does not wait for it; the next start resumes it.
	dropRemoving
	// dropKeepingMarker keeps only the empty renamed directory, which tells recovery that the topic was deleted, for as
	// long as a replay could meet records of the topic before their deletion.
	dropKeepingMarker
	dropDone
)

// topicDeletion is the removal of one topic's files.
type topicDeletion struct {
	topic   uint16
	streams []*stream
	phase   dropPhase
	// renamedDirPath is the directory's new name.
	renamedDirPath string
	// lastRound is the newest round that may have records of the topic and come before its deletion.
	lastRound RoundNumber
	busy      bool
	// omittedFromCheckpoint is set if the current checkpoint table was begun during dropSweeping, and so omits the
	// topic.
	omittedFromCheckpoint bool
	// dirs are the directories to remove, innermost last; files are files of the last one.
	dirs  []string
	files []string
	// foreignDirs lists the non-empty directories that the broker did not create, and their parents.
	foreignDirs []string
}

// DropTopic deletes the files of a topic, in the background. Records of the topic that are added from now on are
// discarded and reads find nothing. The topic's number can be used again after Purge and Revive.
func (s *Store) DropTopic(topic uint16) {
	if _, gone := s.droppedTopics[topic]; gone || s.err != nil {
		return
	}
	s.droppedTopics[topic] = struct{}{}
	maps.DeleteFunc(s.trims.trimPoints, func(id StreamID, _ Sequence) bool { return id.Topic == topic })
	s.purger.markSeen(topic)
	d := &topicDeletion{topic: topic}
	kept := s.streamList[:0]
	for _, st := range s.streamList {
		if st.id.Kind != Messages || st.id.Topic != topic {
			kept = append(kept, st)
			continue
		}
		st.dropped = true
		s.streams.remove(st.id)
		d.streams = append(d.streams, st)
		if !st.inPass {
			s.writer.discardPendingRuns(st)
		}
	}
	clear(s.streamList[len(kept):])
	s.streamList = kept
	s.drops.list = append(s.drops.list, d)
	s.writer.dequeueDroppedStreams()
	s.drops.stepDrop(d)
}

// KnowDeleted makes the store ignore the records of a deleted topic that has no files here. A node receives such
// records if its catch-up ended with a snapshot that is newer than they are.
func (s *Store) KnowDeleted(topic uint16) { s.droppedTopics[topic] = struct{}{} }

// inDeletedTopic reports whether a directory belongs to a topic that is being deleted.
func (s *Store) inDeletedTopic(dir string) bool {
	rel, err := filepath.Rel(filepath.Join(s.o.Dir, format.TopicsDir), dir)
	if err != nil {
		return false
	}
	topic, ok := format.ParseID(strings.Split(rel, string(filepath.Separator))[0])
	_, gone := s.droppedTopics[topic]
	return ok && gone
}

// isDeletingFiles reports whether files are still being deleted.
func (s *Store) isDeletingFiles() bool {
	return len(s.trims.pendingRemoval) > 0 || slices.ContainsFunc(s.drops.list, func(d *topicDeletion) bool { return d.phase != dropKeepingMarker })
}

// step advances all topic deletions and forgets the finished ones.
func (dr *topicDeleter) step() {
	kept := dr.list[:0]
	for _, d := range dr.list {
		dr.stepDrop(d)
		if d.phase != dropDone {
			kept = append(kept, d)
		}
	}
	clear(dr.list[len(kept):])
	dr.list = kept
}

// stepDrop advances one deletion. Completions call it rather than step, so that a burst of deletions does not walk the
// list for each.
func (dr *topicDeleter) stepDrop(d *topicDeletion) {
	if d.busy || dr.s.err != nil {
		return
	}
	switch d.phase {
	case dropWaiting:
		if dr.s.recovering {
			return // nothing is moved before the recovery is known to succeed
		}
		for _, st := range d.streams {
			if st.busy || st.sideFileJobs > 0 || st.inPass {
				return
			}
		}
		d.phase = dropRenaming
		dr.renameTopic(d)
	case dropRemoving:
		// Directories are listed only when they come up, and the other deletions share the pace.
		stepsLeft := (len(d.files) + stepsPerPartition*len(d.dirs)) * len(dr.list)
		if !dr.s.closing.started && dr.s.trash.tryStartRemoval(max(stepsLeft, 1)) {
			dr.removeNext(d)
		}
	case dropRenaming, dropSweeping, dropKeepingMarker, dropDone:
	}
}

// renameTopic durably gives the topic's directory a name that marks it as deleted.
func (dr *topicDeleter) renameTopic(d *topicDeletion) {
	s := dr.s
	d.busy = true
	dr.lastSerial++
	d.renamedDirPath = filepath.Join(s.o.Dir, format.TopicsDir, format.DeletedName(d.topic, s.o.Journal, dr.lastSerial))
	from := format.TopicDir(s.o.Dir, d.topic)
	s.submitAs(stat.WorkRemoval, ring.Op{Kind: ring.Rename, Path: from, Path2: d.renamedDirPath}, func(op *ring.Op) {
		switch {
		case isUnrenamable(op.Err):
			d.renamedDirPath = from // remove it in place; the next start resumes if interrupted
		case op.Err != nil && !diskio.NotExist(op.Err):
			if !s.retryOnShortage("move deleted topic aside", op.Err, func() { dr.renameTopic(d) }) {
				s.fail("move deleted topic aside", from, op.Err)
			}
			return
		}
		dir := filepath.Dir(d.renamedDirPath)
		s.syncDir(stat.WorkRemoval, dir, func(op *ring.Op) {
			if op.Err != nil {
				s.fail("flush directory", dir, op.Err)
				return
			}
			d.busy = false
			d.phase, d.lastRound = dropSweeping, s.lastAdded.Round
			if s.trash.isPaced() {
				s.ScheduleSweep()
			} else {
				s.RequestSweep() // the topic's space may be needed
			}
			for _, st := range d.streams {
				s.files.closeStream(st)
			}
		})
	})
}

// isUnrenamable reports whether a directory can't be renamed where it is: it is a mount point, comes from a lower layer
// of an overlay, or its new parent has another project quota.
func isUnrenamable(err error) bool { return errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV) }

// onCheckpointStarted notes which deleted topics the checkpoint table being built omits.
func (dr *topicDeleter) onCheckpointStarted() {
	for _, d := range dr.list {
		d.omittedFromCheckpoint = d.phase == dropSweeping
	}
}

// onCheckpointDurable lets deletions remove their files, or their marker directory, once a durable table allows it.
func (dr *topicDeleter) onCheckpointDurable() {
	for _, d := range dr.list {
		switch {
		case d.phase == dropSweeping && d.omittedFromCheckpoint:
			d.phase = dropRemoving
			d.dirs = append(d.dirs, d.renamedDirPath)
		case d.phase == dropKeepingMarker && dr.s.checkpointedRound >= d.lastRound:
			d.phase = dropRemoving
		}
	}
}

// removeNext removes one file, or a directory whose files are gone. Directories are listed when they come up.
func (dr *topicDeleter) removeNext(d *topicDeletion) {
	s := dr.s
	s.filesSincePause++
	d.busy = true
	if n := len(d.files); n > 0 {
		path := d.files[n-1]
		d.files = d.files[:n-1]
		s.trash.remove(path, func(op *ring.Op) {
			d.busy = false
			switch {
			case errors.Is(op.Err, unix.ENOTEMPTY): // a directory that the broker did not create
				d.foreignDirs = append(d.foreignDirs, path)
			case op.Err != nil && !diskio.NotExist(op.Err):
				dr.giveUp(d, path, op.Err)
			}
			dr.stepDrop(d)
		})
		return
	}
	dir := d.dirs[len(d.dirs)-1]
	s.submitAs(stat.WorkRemoval, ring.Op{Kind: ring.ReadDir, Path: dir}, func(op *ring.Op) {
		if diskio.NoFiles(op.Err) && s.files.waitForDescriptor("list deleted topic", op.Err, func() { dr.removeNext(d) }) {
			return
		}
		dirs := len(d.dirs)
		for _, name := range op.Names {
			path := filepath.Join(dir, name)
			if slices.Contains(d.foreignDirs, path) {
				continue
			}
			if _, partition := format.ParseID(name); partition && dir == d.renamedDirPath {
				d.dirs = append(d.dirs, path)
			} else {
				d.files = append(d.files, path)
			}
		}
		switch {
		case len(d.dirs) > dirs || len(d.files) > 0:
		case slices.ContainsFunc(d.foreignDirs, func(path string) bool { return filepath.Dir(path) == dir }):
			d.foreignDirs = append(d.foreignDirs, dir)
			d.dirs = d.dirs[:len(d.dirs)-1]
			if len(d.dirs) == 0 {
				dr.giveUp(d, d.foreignDirs[0], unix.ENOTEMPTY)
			}
		case dir == d.renamedDirPath && s.checkpointedRound < d.lastRound:
			d.phase = dropKeepingMarker
		default:
			dr.removeDir(d, dir)
			return
		}
		d.busy = false
		dr.stepDrop(d)
	})
}

// giveUp leaves the rest of a deleted topic to the next start.
func (dr *topicDeleter) giveUp(d *topicDeletion, path string, err error) {
	d.phase = dropDone
	dr.s.purger.addLeftover(d.topic, d.renamedDirPath)
	dr.s.log.Warn("cannot remove a deleted topic's files; retrying at the next start", logevent.FileRemoveFailed.Attr(), "path", path, "err", err)
}

// removeDir removes an empty directory.
func (dr *topicDeleter) removeDir(d *topicDeletion, dir string) {
	dr.s.submitAs(stat.WorkRemoval, ring.Op{Kind: ring.Remove, Path: dir}, func(op *ring.Op) {
		d.busy = false
		if op.Err != nil && !diskio.NotExist(op.Err) {
			dr.giveUp(d, dir, op.Err)
			return
		}
		d.dirs = d.dirs[:len(d.dirs)-1]
		if len(d.dirs) == 0 {
			d.phase = dropDone
		}
		dr.stepDrop(d)
	})
}

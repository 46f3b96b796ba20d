package wal

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// dropper deletes the files of topics.
type dropper struct {
	s    *Store
	list []*drop
	// seq is the highest number used in the name of a deleted topic's directory.
	seq int
}

// dropPhase is where the deletion of a topic stands.
type dropPhase uint8

const (
	// dropWaiting: files of the topic are still being made or published.
	dropWaiting dropPhase = iota
	// dropRenaming: the topic's directory gets another name, durably.
	dropRenaming
	// dropSweeping: the next checkpoint table doesn't name the topic any more. Only then may files go: a partition in
	// the table without files would be corruption.
	dropSweeping
	// dropRemoving: the files are removed, one after the other.
	// A shutdown doesn't wait for it; the next start goes on.
	dropRemoving
	// dropMarking: only the empty directory is left. Its name is how a start knows that the topic was deleted, as long as the journal
	// may have records of it behind the table, and the deletion behind them.
	dropMarking
	dropDone
)

// drop is the deletion of a topic.
type drop struct {
	topic   uint16
	streams []*stream
	phase   dropPhase
	// path is the directory's new name.
	path string
	// last is the newest round that may have records of the topic and come before its deletion.
	last RoundNumber
	busy bool
	// unlisted says that the checkpoint table was begun in dropSweeping: it doesn't name the topic.
	unlisted bool
	// dirs are the directories to remove, innermost last; files are files of the last one.
	dirs  []string
	files []string
	// foreign are directories in the way that are not the broker's, and those that they keep from being removed.
	foreign []string
}

// DropTopic deletes the files of a topic, in the background. Records of the topic that are added from now on are
// discarded and reads find nothing. The topic's number can be used again after Purge and Revive.
func (s *Store) DropTopic(topic uint16) {
	if _, gone := s.dropped[topic]; gone || s.err != nil {
		return
	}
	s.dropped[topic] = struct{}{}
	maps.DeleteFunc(s.trims.firsts, func(id StreamID, _ Sequence) bool { return id.Topic == topic })
	s.purger.touch(topic)
	d := &drop{topic: topic}
	kept := s.order[:0]
	for _, st := range s.order {
		if st.id.Kind != Messages || st.id.Topic != topic {
			kept = append(kept, st)
			continue
		}
		st.dropped = true
		s.streams.remove(st.id)
		d.streams = append(d.streams, st)
		if !st.inPass {
			s.writer.discard(st)
		}
	}
	clear(s.order[len(kept):])
	s.order = kept
	s.drops.list = append(s.drops.list, d)
	s.writer.withdrawDropped()
	s.drops.stepDrop(d)
}

// KnowDeleted notes that a topic was deleted, for one of which there are no files here any more, or never were: records of it that
// are added are passed over. A node gets such records where a catch-up ended with a snapshot that is newer than they are.
func (s *Store) KnowDeleted(topic uint16) { s.dropped[topic] = struct{}{} }

// dropping tells whether a directory belongs to a topic that is being deleted.
func (s *Store) dropping(dir string) bool {
	rel, err := filepath.Rel(filepath.Join(s.o.Dir, format.TopicsDir), dir)
	if err != nil {
		return false
	}
	topic, ok := format.ParseID(strings.Split(rel, string(filepath.Separator))[0])
	_, gone := s.dropped[topic]
	return ok && gone
}

// deleting tells whether files are still being deleted.
func (s *Store) deleting() bool {
	return len(s.trims.doomed) > 0 || slices.ContainsFunc(s.drops.list, func(d *drop) bool { return d.phase != dropMarking })
}

// step keeps the deletions going.
func (dr *dropper) step() {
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

// stepDrop advances one deletion. Completions call it rather than step, so that a burst of deletions does not walk the list for each.
func (dr *dropper) stepDrop(d *drop) {
	if d.busy || dr.s.err != nil {
		return
	}
	switch d.phase {
	case dropWaiting:
		if dr.s.recovering {
			return // nothing is moved before the recovery is known to succeed
		}
		for _, st := range d.streams {
			if st.busy || st.jobs > 0 || st.inPass {
				return
			}
		}
		d.phase = dropRenaming
		dr.renameTopic(d)
	case dropRemoving:
		if !dr.s.paused() && !dr.s.closing.started {
			dr.removeNext(d)
		}
	case dropRenaming, dropSweeping, dropMarking, dropDone:
	}
}

// renameTopic moves the topic's directory aside.
func (dr *dropper) renameTopic(d *drop) {
	s := dr.s
	d.busy = true
	dr.seq++
	d.path = filepath.Join(s.o.Dir, format.TopicsDir, format.DeletedName(d.topic, s.o.Journal, dr.seq))
	from := format.TopicDir(s.o.Dir, d.topic)
	s.do(ring.Op{Kind: ring.Rename, Path: from, Path2: d.path}, func(op *ring.Op) {
		switch {
		case immovable(op.Err):
			d.path = from // it is removed where it is, and should that be interrupted the next start goes on
		case op.Err != nil && !diskio.NotExist(op.Err):
			if !s.lacks("move deleted topic aside", op.Err, func() { dr.renameTopic(d) }) {
				s.fail("move deleted topic aside", from, op.Err)
			}
			return
		}
		dir := filepath.Dir(d.path)
		s.syncDir(dir, func(op *ring.Op) {
			if op.Err != nil {
				s.fail("flush directory", dir, op.Err)
				return
			}
			d.busy = false
			d.phase, d.last = dropSweeping, s.added.Round
			s.sweep.wanted = true
			for _, st := range d.streams {
				s.files.closeStream(st)
			}
		})
	})
}

// immovable tells whether a directory can't be renamed where it is: it is a mount point, comes from a lower layer of an overlay, or its
// new parent has another project quota.
func immovable(err error) bool { return errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV) }

// unlist is called when a checkpoint table is made.
func (dr *dropper) unlist() {
	for _, d := range dr.list {
		d.unlisted = d.phase == dropSweeping
	}
}

// swept is called when that table is durable.
func (dr *dropper) swept() {
	for _, d := range dr.list {
		switch {
		case d.phase == dropSweeping && d.unlisted:
			d.phase = dropRemoving
			d.dirs = append(d.dirs, d.path)
		case d.phase == dropMarking && dr.s.durable >= d.last:
			d.phase = dropRemoving
		}
	}
}

// removeNext removes one file, or a directory whose files are gone. Directories are listed when they come up.
func (dr *dropper) removeNext(d *drop) {
	s := dr.s
	s.slice++
	d.busy = true
	if n := len(d.files); n > 0 {
		path := d.files[n-1]
		d.files = d.files[:n-1]
		s.do(ring.Op{Kind: ring.Remove, Path: path}, func(op *ring.Op) {
			d.busy = false
			switch {
			case errors.Is(op.Err, unix.ENOTEMPTY): // somebody else's directory
				d.foreign = append(d.foreign, path)
			case op.Err != nil && !diskio.NotExist(op.Err):
				dr.giveUp(d, path, op.Err)
			}
			dr.stepDrop(d)
		})
		return
	}
	dir := d.dirs[len(d.dirs)-1]
	s.do(ring.Op{Kind: ring.ReadDir, Path: dir}, func(op *ring.Op) {
		if diskio.NoFiles(op.Err) && s.files.starve("list deleted topic", op.Err, func() { dr.removeNext(d) }) {
			return
		}
		dirs := len(d.dirs)
		for _, name := range op.Names {
			path := filepath.Join(dir, name)
			if slices.Contains(d.foreign, path) {
				continue
			}
			if _, partition := format.ParseID(name); partition && dir == d.path {
				d.dirs = append(d.dirs, path)
			} else {
				d.files = append(d.files, path)
			}
		}
		switch {
		case len(d.dirs) > dirs || len(d.files) > 0:
		case slices.ContainsFunc(d.foreign, func(path string) bool { return filepath.Dir(path) == dir }):
			d.foreign = append(d.foreign, dir)
			if d.dirs = d.dirs[:len(d.dirs)-1]; len(d.dirs) == 0 {
				dr.giveUp(d, d.foreign[0], unix.ENOTEMPTY)
			}
		case dir == d.path && s.durable < d.last:
			d.phase = dropMarking
		default:
			dr.removeDir(d, dir)
			return
		}
		d.busy = false
		dr.stepDrop(d)
	})
}

// giveUp leaves the rest of a deleted topic to the next start.
func (dr *dropper) giveUp(d *drop, path string, err error) {
	d.phase = dropDone
	dr.s.purger.leave(d.topic, d.path)
	dr.s.log.Warn("cannot remove a deleted topic's files; retrying at the next start", logevent.FileRemoveFailed.Attr(), "path", path, "err", err)
}

// removeDir removes an empty directory.
func (dr *dropper) removeDir(d *drop, dir string) {
	dr.s.do(ring.Op{Kind: ring.Remove, Path: dir}, func(op *ring.Op) {
		d.busy = false
		if op.Err != nil && !diskio.NotExist(op.Err) {
			dr.giveUp(d, dir, op.Err)
			return
		}
		if d.dirs = d.dirs[:len(d.dirs)-1]; len(d.dirs) == 0 {
			d.phase = dropDone
		}
		dr.stepDrop(d)
	})
}

package volume

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// ErrMismatch is what every refusal of Check wraps.
var ErrMismatch = errors.New("the shard directories do not belong together")

// Policy says when a shard's directory may be empty.
type Policy struct {
	// Resyncs means that the broker gets a missing shard from other nodes.
	Resyncs bool
	// Served, if set, reports whether a data directory without stamps has completed a start. Until then, its shard
	// directories may not have been created.
	Served func() bool
}

// Check returns an error that names the directories if they are exchanged, duplicated, missing, another broker's, or
// from different starts.
func (s *Set) Check(p Policy) error {
	const mount = "mount each device at its own directory, by UUID"
	for _, c := range []struct {
		find   func() []string
		remedy string
	}{
		{s.duplicated, mount},
		{s.misplaced, mount},
		{s.merged, "restore the whole data directory into empty directories"},
		{s.rootMissing, "mount the data directory's device; " +
			"if its data is lost, empty the shard directories too, then resync or restore a backup"},
		{s.mismatched, "mount the devices that this broker used last, or restore all directories from one copy"},
		{s.miscounted, "restore the layout.json or replica.mmrs that belongs to them"},
		{func() []string { return s.omitted(p) }, "if a device belongs there, mount it; if its data is lost, " +
			"create a new file in the otherwise empty directory to start with empty partitions"},
	} {
		if found := c.find(); len(found) > 0 {
			return fmt.Errorf("%w: %s: %s (see docs/reference/recovery.md#the-broker-refuses-the-directories)",
				ErrMismatch, strings.Join(found, "; "), c.remedy)
		}
	}
	return nil
}

// duplicated finds a device that is mounted twice, which stamps cannot show while it is empty.
func (s *Set) duplicated() (found []string) {
	all := slices.Concat(s.shards, s.spare)
	for i, d := range all {
		same := func(earlier *shardDir) bool { return s.fs.Same(earlier.path, d.path) }
		if j := slices.IndexFunc(all[:i], same); j >= 0 {
			found = append(found, fmt.Sprintf("%s and %s are the same directory", all[j].path, d.path))
		}
	}
	return found
}

func (s *Set) misplaced() (found []string) {
	report := func(d *directory, what string, shard int) {
		found = append(found, fmt.Sprintf("%s holds %s of shard %d, which belongs in %s",
			d.path, what, shard, Dir(s.shards[0].path, shard)))
	}
	for _, d := range s.shards {
		other := func(shard int) bool { return shard != d.shard }
		stamped := slices.IndexFunc(d.stamps, func(st *stamp) bool { return other(st.shard) })
		// Without stamps, the numbers of the ledger and the journal show the shard.
		ledger := slices.IndexFunc(d.ledgers, other)
		switch {
		case stamped >= 0:
			report(&d.directory, "the data", d.stamps[stamped].shard)
		case ledger >= 0 && slices.Contains(d.ledgers, d.shard):
			report(&d.directory, "both its own data and, from a start in the wrong place, some", d.ledgers[ledger])
		case ledger >= 0:
			report(&d.directory, "the data", d.ledgers[ledger])
		case len(d.ledgers) > 0 && len(d.journals) > 0 && !slices.Contains(d.journals, d.shard):
			report(&d.directory, "the journal", d.journals[0]) // several journals may share a device
		}
	}
	return found
}

func (s *Set) merged() (found []string) {
	for _, d := range s.directories() {
		if len(d.stamps) > 1 {
			found = append(found, fmt.Sprintf("%s has files of several copies, with the stamps %s and %s",
				d.path, d.stamps[0].name(), d.stamps[1].name()))
		}
	}
	return found
}

func (s *Set) rootMissing() (found []string) {
	if root := s.shards[0]; root.blank() {
		for _, d := range s.members() {
			found = append(found, fmt.Sprintf("%s has no data of shard 0, but %s is in use", root.path, d.path))
		}
	}
	return found
}

func (s *Set) mismatched() (found []string) {
	members := s.members()
	if len(members) == 0 {
		return nil
	}
	// witness is the directory that has narrowed the common starts last.
	witness, common := members[0], members[0].starts()
	for _, d := range members[1:] {
		left := d.commonStarts(common)
		switch {
		case len(left) == 0 || differentOwners(members[0], d):
			found = append(found, difference(witness, d))
		case len(left) < len(common):
			witness, common = d, left
		}
	}
	return found
}

func differentOwners(a, b *directory) bool {
	return len(a.stamps) > 0 && len(b.stamps) > 0 && a.stamps[0].owner != b.stamps[0].owner
}

// difference says why two directories do not belong together.
func difference(a, b *directory) string {
	if a.starts()[0].number > b.starts()[0].number || len(b.stamps) == 0 {
		a, b = b, a
	}
	older, newer := a.starts()[0].number, b.starts()[0].number
	switch {
	case len(a.stamps) == 0:
		return fmt.Sprintf("%s has no stamp but %s has one, so one of them is an old copy or another broker's",
			a.path, b.path)
	case differentOwners(a, b):
		return fmt.Sprintf("%s and %s are from different brokers", a.path, b.path)
	case older == newer:
		return fmt.Sprintf("%s and %s are from copies of a broker that were started separately", a.path, b.path)
	}
	return fmt.Sprintf("%s is from start %d of the broker, but %s is from start %d", a.path, older, b.path, newer)
}

func (s *Set) miscounted() []string {
	if st := s.anyStamp(); st != nil && s.counted && st.shards != len(s.shards) {
		return []string{fmt.Sprintf("%s was created with %d shards, not %d", s.shards[0].path, st.shards, len(s.shards))}
	}
	return nil
}

// omitted finds mount points without their device. What is published there would vanish when the device returns.
func (s *Set) omitted(p Policy) (found []string) {
	if p.Resyncs {
		return nil
	}
	root := s.shards[0]
	for _, d := range s.shards[1:] {
		if !d.blank() {
			continue
		}
		switch files, dirs := s.foreignEntries(d); {
		case len(dirs) > 0:
			found = append(found, fmt.Sprintf("%s holds %s instead of shard %d of %s", d.path, dirs[0], d.shard, root.path))
		case files == 0:
			found = append(found, fmt.Sprintf("%s is empty, but %s has been in use", d.path, root.path))
		}
	}
	if len(found) > 0 && s.anyStamp() == nil && (p.Served == nil || !p.Served()) {
		return nil
	}
	return found
}

// foreignEntries returns what others have put in a blank directory. With a file, the operator confirms that the data is
// lost, unless the file predates the last start, in which case it was hidden under the mount point.
// A subdirectory suggests an unrelated device.
func (s *Set) foreignEntries(d *shardDir) (files int, dirs []string) {
	for _, name := range d.names {
		if slices.Contains([]string{lostFound, "journal", "ledger", "topics"}, name) {
			continue
		}
		path := filepath.Join(d.path, name)
		switch _, err := s.fs.List(path); {
		case noDirectory(err):
			if !s.predatesLastStart(path) {
				files++
			}
		case !strings.HasPrefix(name, ".") && !strings.HasPrefix(name, "quarantine-"): // such as .snapshot
			dirs = append(dirs, name)
		}
	}
	return files, dirs
}

func (s *Set) predatesLastStart(path string) bool {
	root := s.shards[0]
	return len(root.stamps) > 0 && s.fs.Older(path, filepath.Join(root.path, root.stamps[0].name()))
}

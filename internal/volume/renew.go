package volume

import "path/filepath"

// Adopt gives blank shard directories the stamp of the others, so that they still belong to them once recovery has
// filled them. It returns their paths. Check must have passed.
func (s *Set) Adopt() (adopted []string, err error) {
	current := s.current()
	if current == (start{}) {
		return nil, nil // having no stamp says the same
	}
	owner, root := s.anyStamp().owner, s.shards[0].path
	for _, d := range s.shards {
		if !d.blank() {
			continue
		}
		if err := s.flush(); err != nil {
			return nil, err
		}
		if err := s.fs.Mkdir(d.path); err != nil {
			return nil, err
		}
		if err := s.fs.SyncDir(root); err != nil {
			return nil, err
		}
		if err := s.write(&d.directory, owner, current); err != nil {
			return nil, err
		}
		adopted = append(adopted, d.path)
	}
	return adopted, nil
}

// Renew stamps all directories with a new start, which outdates every earlier copy of one. Check must have passed, and
// every shard must have its journal's directory. After an error the directories still belong together.
func (s *Set) Renew(random func() uint64) error {
	current, owner := s.current(), random()
	if st := s.anyStamp(); st != nil {
		owner = st.owner
	}
	if err := s.flush(); err != nil {
		return err
	}
	next := start{current.number + 1, random()}
	for _, starts := range [][]start{{current, next}, {next}} {
		for _, d := range s.directories() {
			if err := s.write(d, owner, starts...); err != nil {
				return err
			}
		}
	}
	return nil
}

// Reset stamps the directories as those of a new broker, whatever they were. It is not safe against interruption.
func (s *Set) Reset(random func() uint64) error {
	for _, d := range s.directories() {
		for _, st := range d.stamps {
			if err := s.fs.Remove(filepath.Join(d.path, st.name())); err != nil {
				return err
			}
		}
		d.stamps = nil
	}
	return s.Renew(random)
}

// current returns the newest start that all members have.
func (s *Set) current() start {
	members := s.members()
	if len(members) == 0 {
		return start{}
	}
	common := members[0].starts()
	for _, d := range members[1:] {
		common = d.commonStarts(common)
	}
	return common[len(common)-1]
}

// flush makes the stamps durable that a killed process may have left in the cache. Otherwise a power cut could take
// back a start that other stamps rely on.
func (s *Set) flush() error {
	for _, d := range s.directories() {
		if len(d.stamps) == 0 {
			continue
		}
		if err := s.fs.SyncDir(d.path); err != nil {
			return err
		}
	}
	return nil
}

// write durably replaces a directory's stamp.
func (s *Set) write(d *directory, owner uint64, starts ...start) (err error) {
	st := &stamp{shard: d.shard, shards: len(s.shards), owner: owner, starts: starts}
	path := filepath.Join(d.path, st.name())
	if len(d.stamps) == 0 {
		err = s.fs.Create(path)
	} else {
		err = s.fs.Rename(filepath.Join(d.path, d.stamps[0].name()), path)
	}
	if err != nil {
		return err
	}
	d.stamps = []*stamp{st}
	return s.fs.SyncDir(d.path)
}

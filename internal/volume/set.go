package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// MaxShards is the most shards that a data directory can have.
const MaxShards = 64

const (
	shardPrefix = "shard-"
	lostFound   = "lost+found"
)

// Dir returns a shard's directory: the data directory for the first shard, and a subdirectory for each other.
func Dir(root string, shard int) string {
	if shard == 0 {
		return root
	}
	return filepath.Join(root, shardPrefix+strconv.Itoa(shard))
}

// ParseDir returns the shard that an entry of the data directory is for.
func ParseDir(name string) (shard int, ok bool) {
	shard, err := strconv.Atoi(strings.TrimPrefix(name, shardPrefix))
	return shard, err == nil && shard > 0 && shard < MaxShards && name == shardPrefix+strconv.Itoa(shard)
}

// Set is what Read found in the shard directories of a data directory.
type Set struct {
	fs     FS
	shards []*shardDir
	// spare are the shard directories beyond the number of shards, which is only a lower bound unless counted is set.
	spare   []*shardDir
	counted bool
}

// directory is one that gets a stamp.
type directory struct {
	path  string
	shard int
	names []string
	// stamps has at most one element, unless a copy of the directory was merged into it.
	stamps []*stamp
}

type shardDir struct {
	directory
	// journal is journal/<shard>, which may be on a device of its own.
	journal directory
	// journals and ledgers are the shards that its journal and ledger directories have entries for.
	journals, ledgers []int
	// hasData means that a broker has used the directory.
	hasData bool
}

// blank reports whether the directory is new, or lacks its device, or has lost its data.
func (d *shardDir) blank() bool { return !d.hasData && len(d.stamps) == 0 }

// Read lists the shard directories of root. If shards is 0, it infers their number.
func Read(fsys FS, root string, shards int) (*Set, error) {
	s := &Set{fs: fsys}
	first, err := s.readShard(root, 0)
	if err != nil {
		return nil, err
	}
	if shards == 0 && len(first.stamps) > 0 {
		shards = first.stamps[0].shards
	}
	s.counted = shards > 0
	listed := max(shards, 1)
	for _, name := range first.names {
		if i, ok := ParseDir(name); ok && !s.counted {
			listed = max(listed, i+1)
		}
	}
	all := []*shardDir{first}
	for i := 1; i < listed; i++ {
		d, err := s.readShard(root, i)
		if err != nil {
			return nil, err
		}
		if all = append(all, d); !s.counted && !d.blank() {
			shards = i + 1
		}
	}
	shards = max(shards, 1)
	s.shards, s.spare = all[:shards], all[shards:]
	return s, nil
}

func (s *Set) readShard(root string, shard int) (*shardDir, error) {
	d := &shardDir{}
	path := Dir(root, shard)
	var topics []int
	var errs [5]error
	d.directory, errs[0] = s.readDirectory(path, shard)
	d.journal, errs[1] = s.readDirectory(filepath.Join(path, "journal", strconv.Itoa(shard)), shard)
	d.journals, errs[2] = s.numbers(filepath.Join(path, "journal"))
	d.ledgers, errs[3] = s.numbers(filepath.Join(path, "ledger"))
	topics, errs[4] = s.numbers(filepath.Join(path, "topics"))
	for _, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("reading the directory of shard %d: %w", shard, err)
		}
	}
	// A journal with a stamp is checked by that. It may have outlived the shard's device.
	unstampedJournal := len(d.journal.stamps) == 0 && slices.ContainsFunc(d.journal.names, notLostFound)
	identity := slices.Contains(d.names, "layout.json") || slices.Contains(d.names, "replica.mmrs")
	d.hasData = len(d.ledgers) > 0 || len(topics) > 0 || unstampedJournal || identity
	return d, nil
}

func notLostFound(name string) bool { return name != lostFound }

func (s *Set) readDirectory(path string, shard int) (directory, error) {
	names, err := s.list(path)
	d := directory{path: path, shard: shard, names: names}
	for _, name := range names {
		if st := parseStamp(name); st != nil {
			d.stamps = append(d.stamps, st)
		}
	}
	return d, err
}

// numbers returns the entries of a directory that are numbers.
func (s *Set) numbers(dir string) (list []int, err error) {
	names, err := s.list(dir)
	for _, name := range names {
		if n, err := strconv.ParseUint(name, 10, 16); err == nil {
			list = append(list, int(n))
		}
	}
	return list, err
}

// list takes a missing directory for an empty one.
func (s *Set) list(dir string) ([]string, error) {
	names, err := s.fs.List(dir)
	if noDirectory(err) {
		return nil, nil
	}
	return names, err
}

func noDirectory(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// directories returns each shard's directory and its journal's, the root first.
func (s *Set) directories() (list []*directory) {
	for _, d := range s.shards {
		list = append(list, &d.directory, &d.journal)
	}
	return list
}

// members returns the directories that must have a start in common. A journal without a stamp is not among them,
// because recovery creates one in the place of a lost journal.
func (s *Set) members() (list []*directory) {
	for _, d := range s.shards {
		if !d.blank() {
			list = append(list, &d.directory)
		}
		if len(d.journal.stamps) > 0 {
			list = append(list, &d.journal)
		}
	}
	return list
}

// anyStamp returns the first stamp, or nil.
func (s *Set) anyStamp() *stamp {
	for _, d := range s.directories() {
		if len(d.stamps) > 0 {
			return d.stamps[0]
		}
	}
	return nil
}

// StampNames returns the file names of the stamps.
func (s *Set) StampNames() (names []string) {
	for _, d := range s.directories() {
		for _, st := range d.stamps {
			names = append(names, st.name())
		}
	}
	return names
}

// Unused returns the shard directories beyond the number of shards.
func (s *Set) Unused() (paths []string) {
	root := s.shards[0]
	for _, name := range root.names {
		if i, ok := ParseDir(name); ok && i >= len(s.shards) {
			paths = append(paths, Dir(root.path, i))
		}
	}
	return paths
}

// starts returns the starts that the directory may be from, the newest last.
func (d *directory) starts() []start {
	if len(d.stamps) == 0 {
		return []start{{}}
	}
	return d.stamps[0].starts
}

// commonStarts returns those of starts that the directory has too.
func (d *directory) commonStarts(starts []start) []start {
	return slices.DeleteFunc(slices.Clone(starts), func(s start) bool { return !slices.Contains(d.starts(), s) })
}

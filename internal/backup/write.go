package backup

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/internal/writeback"
)

// A backup holds every message, so only its owner may read it.
const (
	dirMode  = 0o700
	fileMode = 0o600
)

// ownFile matches the names of data files. Nothing else is ever removed from a backup directory.
var ownFile = regexp.MustCompile(`^(state/[0-9a-f]{64}\.bin|topics/\d+-\d+/\d+/\d+-\d+\.rec|(state|topics/\d+-\d+/\d+)/partial\.tmp)$`)

// directory is a backup directory that is locked for writing. Its Manifest is zero until one is loaded or committed.
type directory struct {
	Backup
	lock *os.File
	// mu guards unsynced, the resume log and the creation of directories while partitions are written.
	mu sync.Mutex
	// unsynced are the directories with new entries.
	unsynced map[string]bool
}

// openDirectory creates dir, or opens it if it is empty or holds a backup.
func openDirectory(dir string) (*directory, error) {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return nil, fmt.Errorf("creating the backup directory: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("opening the backup directory: %w", err)
	}
	d := &directory{Backup: Backup{root: root}, unsynced: map[string]bool{}}
	if err := d.claim(); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

func (d *directory) claim() error {
	dir := d.root.Name()
	entries, err := fs.ReadDir(d.root.FS(), ".")
	if err != nil {
		return fmt.Errorf("listing %q: %w", dir, err)
	}
	foreign := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
	marked := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == lockName })
	if foreign && !marked && d.load() != nil {
		return fmt.Errorf("%w: %q contains other files: use a new or empty directory", ErrNotBackup, dir)
	}
	d.lock, err = d.root.OpenFile(lockName, os.O_RDWR|os.O_CREATE, fileMode)
	if err != nil {
		return fmt.Errorf("locking %q: %w", dir, err)
	}
	if err := lockFile(d.lock); err != nil {
		return fmt.Errorf("locking %q: %w; is another backup writing to it?", dir, err)
	}
	switch err := d.load(); {
	case errors.Is(err, ErrIncomplete):
		return syncDir(os.Open(filepath.Dir(filepath.Clean(dir))))
	case errors.Is(err, ErrDamaged):
		return fmt.Errorf("%w; back up to a new directory", err)
	default:
		return err
	}
}

func (d *directory) close() {
	if d.lock != nil {
		_ = d.lock.Close()
	}
	_ = d.root.Close()
}

// newFile is a file that is being written under a temporary name. Each subdirectory has one at a time.
type newFile struct {
	d    *directory
	temp string
	file *os.File
	out  *writeback.Writer
	sum  hash.Hash
	size int64
}

func (d *directory) create(dir string) (*newFile, error) {
	f := &newFile{d: d, temp: path.Join(dir, partialName), sum: sha256.New()}
	d.mu.Lock()
	err := d.root.MkdirAll(dir, dirMode)
	d.mu.Unlock()
	if err == nil {
		_ = d.root.Remove(f.temp) // left by an interrupted run; if it stays, the next call fails
		f.file, err = d.root.OpenFile(f.temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	}
	if err != nil {
		return nil, d.writeError(err)
	}
	f.out = writeback.NewWriter(f.file)
	return f, nil
}

func (d *directory) writeError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("writing the backup in %q: %w", d.root.Name(), err)
}

// write appends b, and hashes it meanwhile. It does not buffer.
func (f *newFile) write(b []byte) error {
	var hashing sync.WaitGroup
	hashing.Go(func() { f.sum.Write(b) })
	defer hashing.Wait()
	f.size += int64(len(b))
	_, err := f.out.Write(b)
	return f.d.writeError(err)
}

func (f *newFile) blob() Blob { return Blob{Size: f.size, SHA256: hex.EncodeToString(f.sum.Sum(nil))} }

// publish flushes the file and gives it its name. The name is durable after the next syncDirs.
func (f *newFile) publish(name string) error {
	err := errors.Join(f.file.Sync(), f.file.Close())
	if err == nil {
		err = f.d.root.Rename(f.temp, name)
	}
	if err != nil {
		f.discard()
		return f.d.writeError(err)
	}
	f.d.markUnsynced(name)
	return nil
}

func (f *newFile) discard() {
	_ = f.file.Close()
	_ = f.d.root.Remove(f.temp)
}

// markUnsynced makes the next syncDirs flush the directories that lead to a file.
func (d *directory) markUnsynced(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for dir := name; dir != "."; {
		dir = path.Dir(dir)
		d.unsynced[dir] = true
	}
}

func (d *directory) syncDirs() error {
	var group errgroup.Group
	group.SetLimit(parallelWriters)
	for dir := range d.unsynced {
		group.Go(func() error { return syncDir(d.root.Open(dir)) })
	}
	if err := group.Wait(); err != nil {
		return d.writeError(err)
	}
	clear(d.unsynced)
	return nil
}

// commit makes m the backup, once its files are durable, and then removes the files that it does not name.
func (d *directory) commit(m *Manifest) error {
	data, err := m.encode()
	if err != nil {
		return err
	}
	if err := d.syncDirs(); err != nil {
		return err
	}
	f, err := d.create(".")
	if err != nil {
		return err
	}
	if err := f.write(data); err != nil {
		f.discard()
		return err
	}
	if err := f.publish(manifestName); err != nil {
		return err
	}
	if err := d.syncDirs(); err != nil {
		return err
	}
	if err := d.load(); err != nil {
		return err
	}
	d.forget()
	return d.sweep(map[string]bool{})
}

// sweep removes the data files that are neither in needed nor in the manifest, and the directories that become empty. It adds to needed.
func (d *directory) sweep(needed map[string]bool) error {
	for _, b := range d.Snapshots() {
		needed[b.path()] = true
	}
	for i := range d.Partitions {
		for _, f := range d.Partitions[i].Files {
			needed[d.Partitions[i].path(f)] = true
		}
	}
	var dirs []string
	visit := func(name string, entry fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case entry.IsDir():
			dirs = append(dirs, name)
		case !needed[name] && ownFile.MatchString(name):
			return d.root.Remove(name)
		}
		return nil
	}
	if err := errors.Join(fs.WalkDir(d.root.FS(), stateDir, visit), fs.WalkDir(d.root.FS(), topicsDir, visit)); err != nil {
		return fmt.Errorf("removing unused files from %q: %w", d.root.Name(), err)
	}
	for _, dir := range slices.Backward(dirs) {
		_ = d.root.Remove(dir) // fails unless it is empty
	}
	return nil
}

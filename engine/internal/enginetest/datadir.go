package enginetest

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/wal"
)

// NewerFile locates a version byte, and the CRC-32C at CRCAt that covers the rest of the bytes From..To (0: the file's
// end).
type NewerFile struct {
	Pattern                    string
	VersionAt, CRCAt, From, To int
}

// WantRefused raises the file's version and expects open to refuse it without touching dir. It then restores the file.
func (f NewerFile) WantRefused(t *testing.T, dir string, open func() error) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, f.Pattern))
	if len(paths) == 0 {
		t.Fatalf("no file matches %s", f.Pattern)
	}
	original, err := os.ReadFile(paths[0])
	if err != nil {
		t.Fatal(err)
	}
	b := slices.Clone(original)
	switch {
	case f.From > 0: // a record, whose length precedes the checksum
		f.To = f.From + int(binary.BigEndian.Uint32(b[f.From-4:]))
	case f.To == 0:
		f.To = len(b)
	}
	b[f.VersionAt] = 99
	binary.BigEndian.PutUint32(b[f.CRCAt:], crc32.Checksum(slices.Concat(b[f.From:f.CRCAt], b[f.CRCAt+4:f.To]), crc32.MakeTable(crc32.Castagnoli)))
	if err := os.WriteFile(paths[0], b, 0o600); err != nil {
		t.Fatal(err)
	}
	before := fingerprints(t, dir)
	var v *wal.VersionError
	if err := open(); !errors.As(err, &v) || v.Version != 99 || !strings.Contains(err.Error(), "upgrade") {
		t.Fatalf("%+v: got %v, want an error that says to upgrade", f, err)
	}
	if !maps.Equal(before, fingerprints(t, dir)) {
		t.Errorf("%+v: the refused start changed the directory", f)
	}
	if err := os.WriteFile(paths[0], original, 0o600); err != nil {
		t.Fatal(err)
	}
}

// CopyTree copies the files below a directory, making the directories.
func CopyTree(t *testing.T, from, to string) {
	t.Helper()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
}

// RemoveAll removes files and directories with all that they hold.
func RemoveAll(t *testing.T, paths ...string) {
	t.Helper()
	for _, p := range paths {
		if err := os.RemoveAll(p); err != nil {
			t.Fatal(err)
		}
	}
}

// MustSucceed ends the test if any of the errors is not nil.
func MustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// ExchangeShardDirs swaps two shard directories. A root leaves its other shards where they are.
func ExchangeShardDirs(t *testing.T, a, b string) {
	t.Helper()
	moveEntries := func(from, to string) {
		entries, err := os.ReadDir(from)
		MustSucceed(t, err)
		for _, e := range entries {
			if _, isShard := volume.ParseDir(e.Name()); !isShard {
				MustSucceed(t, os.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())))
			}
		}
	}
	aside := t.TempDir()
	moveEntries(a, aside)
	moveEntries(b, a)
	moveEntries(aside, b)
}

// RemoveStamps leaves a data directory as a release up to 0.4.0 writes it.
func RemoveStamps(t *testing.T, dir string) {
	t.Helper()
	for _, shard := range []string{"", "shard-*"} {
		for _, pattern := range []string{"volume-*", "journal/*/volume-*"} {
			stamps, err := filepath.Glob(filepath.Join(dir, shard, pattern))
			MustSucceed(t, err)
			RemoveAll(t, stamps...)
		}
	}
}

// fingerprints describes every entry below dir by its modification time and content.
func fingerprints(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	MustSucceed(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		b, _ := os.ReadFile(path) // a directory has none
		files[path] = fmt.Sprint(info.ModTime(), sha256.Sum256(b))
		return nil
	}))
	return files
}

// WantRefusal checks that open fails, names the directories, and changes nothing below dir.
func WantRefusal(t *testing.T, dir string, open func() error, named ...string) {
	t.Helper()
	before := fingerprints(t, dir)
	err := open()
	if !errors.Is(err, volume.ErrMismatch) {
		t.Fatalf("%v: got %v", named, err)
	}
	words := strings.NewReplacer(":", " ", ";", " ").Replace(err.Error())
	for _, name := range named {
		if !strings.Contains(words, " "+name+" ") {
			t.Errorf("%s is not named: %v", name, err)
		}
	}
	if !maps.Equal(before, fingerprints(t, dir)) {
		t.Fatalf("files have changed: %v", err)
	}
}

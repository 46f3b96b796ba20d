package backup

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestVerify_NamesADamagedFileAndTheNextRunRepairsIt(t *testing.T) {
	for how, damage := range map[string]func(path string, data []byte) error{
		"flipped":   func(path string, data []byte) error { data[len(data)/2] ^= 1; return os.WriteFile(path, data, 0o600) },
		"truncated": func(path string, data []byte) error { return os.Truncate(path, int64(len(data)/2)) },
		"extended":  func(path string, data []byte) error { return os.WriteFile(path, append(data, 0), 0o600) },
		"missing":   func(path string, _ []byte) error { return os.Remove(path) },
		"link": func(path string, data []byte) error {
			outside := filepath.Join(t.TempDir(), "copy")
			return errors.Join(os.WriteFile(outside, data, 0o600), os.Remove(path), os.Symlink(outside, path))
		},
	} {
		for _, name := range []string{"topics/1-0/0/1-4.rec", BlobOf([]byte("metadata")).path(), manifestName} {
			dir, b := t.TempDir(), newFakeBroker(3)
			take(t, dir, b)
			path := filepath.Join(dir, name)
			data, err := os.ReadFile(path)
			check(t, err)
			check(t, damage(path, data))
			err = verify(t, dir)
			if (!errors.Is(err, ErrDamaged) && !errors.Is(err, ErrIncomplete)) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s %s: %v", how, name, err)
			}
			if name != manifestName && len(take(t, dir, b).Damaged) != 1 {
				t.Errorf("%s %s: the repair is not reported", how, name)
			}
		}
	}
}

func TestOpen_RefusesAnInvalidManifestWithAValidChecksum(t *testing.T) {
	for want, change := range map[string]func(*Manifest){
		"invalid size or checksum": func(m *Manifest) { m.Metadata.SHA256 = strings.Repeat("../", 21) + "a" },
		"snapshot 2":               func(m *Manifest) { m.Shards[0].Cursors.Size = 1 << 40 },
		"number of shards":         func(m *Manifest) { m.Shards = nil },
		"repeated":                 func(m *Manifest) { m.Partitions = append(m.Partitions, m.Partitions[0]) },
		"files end":                func(m *Manifest) { m.Partitions[0].Files = nil },
		"does not continue":        func(m *Manifest) { m.Partitions[0].Files[0].First = 2 },
		"upgrade mortarmq":         func(m *Manifest) { m.Format++ },
	} {
		dir := t.TempDir()
		m := take(t, dir, newFakeBroker(3)).Manifest
		change(&m)
		data, err := m.encode()
		check(t, errors.Join(err, os.WriteFile(filepath.Join(dir, manifestName), data, 0o600)))
		if _, err := Open(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzManifest(f *testing.F) {
	result, err := Take(f.Context(), f.TempDir(), newFakeBroker(3), Options{})
	if err != nil {
		f.Fatal(err)
	}
	seed, _ := json.Marshal(&result.Manifest)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, body []byte) {
		m, _, err := decodeManifest([]byte(`{"sha256":"` + BlobOf(body).SHA256 + `","manifest":` + string(body) + `}`))
		if err != nil {
			return
		}
		var paths []string
		for _, b := range m.Snapshots() {
			paths = append(paths, b.path())
		}
		for _, p := range m.Partitions {
			for _, file := range p.Files {
				paths = append(paths, p.path(file))
			}
		}
		for _, path := range paths {
			if !fs.ValidPath(path) || !ownFile.MatchString(path) {
				t.Errorf("the manifest names %q", path)
			}
		}
	})
}

func FuzzRecord(f *testing.F) {
	f.Add(newFakeBroker(1).record(1))
	f.Fuzz(func(t *testing.T, data []byte) {
		if r, err := parseRecord(data); err == nil && (r.next <= r.first || len(r.data) < recordHeaderLen) {
			t.Errorf("accepted %d bytes for the sequences %d to %d", len(r.data), r.first, r.next)
		}
	})
}

func TestVerify_TellsAnUpdateFromDamage(t *testing.T) {
	dir, source := t.TempDir(), newFakeBroker(3)
	take(t, dir, source)
	b, err := Open(dir)
	check(t, err)
	defer b.Close()
	source.next++
	take(t, dir, source)
	if err := b.Verify(t.Context(), nil); !errors.Is(err, ErrChanged) || errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want %v", err, ErrChanged)
	}
}

func TestOpen_ExplainsAWrongPath(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "two\nlines")
	if _, err := Open(dir); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "name the directory") {
		t.Errorf("a missing directory: %v", err)
	}
	check(t, os.Mkdir(dir, dirMode))
	if _, err := Open(dir); !errors.Is(err, ErrNotBackup) || !strings.Contains(err.Error(), `two\nlines"`) {
		t.Errorf("an empty directory: %v", err)
	}
}

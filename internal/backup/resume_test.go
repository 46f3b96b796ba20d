package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// twoPartitions returns a broker with three messages in each of two partitions.
func twoPartitions() *fakeBroker {
	b := newFakeBroker(3)
	b.describe = func(m *Manifest) {
		m.Partitions = append(m.Partitions, m.Partitions[0])
		m.Partitions[1].Partition = 1
	}
	return b
}

// interrupt runs a backup that fails after it has completed partition 0.
func interrupt(t *testing.T, dir string, b *fakeBroker) {
	t.Helper()
	broken := errors.New("connection lost")
	b.intercept = func(request protocol.Backup, result []byte) ([]byte, error) {
		if request.Action == protocol.BackupRecords && request.Item == 1 {
			return nil, broken
		}
		return result, nil
	}
	if _, err := Take(t.Context(), dir, b, Options{}); !errors.Is(err, broken) {
		t.Fatalf("got %v, want %v", err, broken)
	}
}

// finish completes the backup, compares it with the broker, and returns the sequences that it has requested of partition 0.
func finish(t *testing.T, dir string, b *fakeBroker) (read []uint64) {
	t.Helper()
	b.intercept = func(request protocol.Backup, result []byte) ([]byte, error) {
		if request.Action == protocol.BackupRecords && request.Item == 0 {
			read = append(read, request.Position)
		}
		return result, nil
	}
	if damaged := take(t, dir, b).Damaged; len(damaged) > 0 {
		t.Errorf("reported as damaged: %v", damaged)
	}
	taken, err := Open(dir)
	check(t, err)
	defer taken.Close()
	p := &taken.Partitions[0]
	for _, f := range p.Files {
		check(t, taken.scan(t.Context(), p, f, func(r record) error {
			if !slices.Equal(r.data, b.record(r.first)) {
				t.Errorf("message %d is not the broker's", r.first)
			}
			return nil
		}))
	}
	if _, err := os.Stat(filepath.Join(dir, resumeName)); err == nil {
		t.Errorf("%s remains", resumeName)
	}
	return read
}

func TestTake_ResumesAnInterruptedFirstRun(t *testing.T) {
	overwrite := func(name, content string) func(string, *fakeBroker) {
		return func(dir string, _ *fakeBroker) {
			check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
		}
	}
	for name, c := range map[string]struct {
		change func(dir string, b *fakeBroker)
		read   []uint64
	}{
		"unchanged":       {func(string, *fakeBroker) {}, []uint64{3}},
		"grown":           {func(_ string, b *fakeBroker) { b.next++ }, []uint64{3, 4}},
		"trimmed":         {func(_ string, b *fakeBroker) { b.first, b.next = 6, 8 }, []uint64{6, 7}},
		"another cluster": {func(_ string, b *fakeBroker) { b.cluster = strings.Repeat("cd", 16) }, []uint64{1, 2, 3}},
		"another history": {func(_ string, b *fakeBroker) { b.history++ }, []uint64{3, 1, 2, 3}},
		"rolled back":     {func(_ string, b *fakeBroker) { b.next-- }, []uint64{1, 2}},
		"damaged file":    {overwrite("topics/1-0/0/1-4.rec", strings.Repeat("x", 3*(recordHeaderLen+16))), []uint64{1, 2, 3}},
		"damaged log":     {overwrite(resumeName, "{}\nnull\n{\"cluster_id"), []uint64{1, 2, 3}},
		"torn log, interrupted again": {func(dir string, b *fakeBroker) {
			check(t, os.Truncate(filepath.Join(dir, resumeName), 20))
			interrupt(t, dir, b)
		}, []uint64{3}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, b := t.TempDir(), twoPartitions()
			interrupt(t, dir, b)
			if err := verify(t, dir); !errors.Is(err, ErrIncomplete) {
				t.Fatalf("got %v, want %v", err, ErrIncomplete)
			}
			c.change(dir, b)
			if read := finish(t, dir, b); !slices.Equal(read, c.read) {
				t.Errorf("read the sequences %v, want %v", read, c.read)
			}
		})
	}
}

func TestTake_ResumesAnInterruptedUpdate(t *testing.T) {
	dir, b := t.TempDir(), twoPartitions()
	take(t, dir, b)
	for range 2 {
		b.next += 2
		interrupt(t, dir, b)
		check(t, verify(t, dir))
	}
	other := twoPartitions()
	other.cluster = strings.Repeat("cd", 16)
	if _, err := Take(t.Context(), dir, other, Options{}); !errors.Is(err, ErrOtherSource) {
		t.Errorf("another cluster: %v", err)
	}
	if read, files := finish(t, dir, b), recordFiles(t, dir); !slices.Equal(read, []uint64{7}) || files != "1-8.rec" {
		t.Errorf("read the sequences %v into %q, want only 7 and 1-8.rec", read, files)
	}
}

func TestTake_FreesOutdatedLeftoversBeforeCopying(t *testing.T) {
	dir, b := t.TempDir(), twoPartitions()
	interrupt(t, dir, b)
	b.first, b.next = 6, 8
	interrupt(t, dir, b)
	if files := recordFiles(t, dir); files != "6-8.rec" {
		t.Errorf("got the files %q, want 6-8.rec", files)
	}
}

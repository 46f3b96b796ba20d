package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// manyPartitions returns a broker with more partitions than writers, each with more responses than a queue holds.
func manyPartitions() *fakeBroker {
	b := newFakeBroker(4 * queuedSpans)
	b.describe = func(m *Manifest) {
		for i := range uint16(3 * parallelWriters) {
			m.Partitions = append(m.Partitions, m.Partitions[0])
			m.Partitions[i+1].Partition = i + 1
		}
	}
	return b
}

func TestTake_StopsWhenAWriterFails(t *testing.T) {
	dir, b := t.TempDir(), manyPartitions()
	obstacle := filepath.Join(dir, "topics/1-0/1")
	b.intercept = func(request protocol.Backup, result []byte) ([]byte, error) {
		if request.Action == protocol.BackupRecords && request.Item == 1 && request.Position == 1 {
			check(t, os.MkdirAll(filepath.Dir(obstacle), dirMode))
			check(t, os.WriteFile(obstacle, nil, fileMode))
		}
		return result, nil
	}
	if _, err := Take(t.Context(), dir, b, Options{}); err == nil || !strings.Contains(err.Error(), "writing the backup") {
		t.Fatalf("got %v, want the writer's error", err)
	}
	if err := verify(t, dir); !errors.Is(err, ErrIncomplete) || b.open != 0 {
		t.Errorf("%d cuts are open, and verifying returned %v", b.open, err)
	}
	if partial, _ := filepath.Glob(filepath.Join(dir, "topics/*/*", partialName)); len(partial) > 0 {
		t.Errorf("the run has left %v", partial)
	}

	b.intercept = nil
	check(t, os.Remove(obstacle))
	if got, want := take(t, dir, b).Messages(), (b.next-1)*(3*parallelWriters+1); got != want {
		t.Errorf("the next run has %d messages, want %d", got, want)
	}
}

package backup

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// fakeBroker is a Source with one partition.
type fakeBroker struct {
	cluster     string
	first, next uint64
	// valueLen is the size of each value, and history a byte that every record contains.
	valueLen int
	history  byte
	fenced   bool
	// describe, if set, may change the description of a cut.
	describe func(*Manifest)
	// intercept, if set, may replace any response.
	intercept func(request protocol.Backup, result []byte) ([]byte, error)

	state [][]byte
	open  int
}

func newFakeBroker(messages uint64) *fakeBroker {
	return &fakeBroker{cluster: strings.Repeat("ab", 16), first: 1, next: messages + 1, valueLen: 16}
}

func (b *fakeBroker) record(sequence uint64) []byte {
	r := make([]byte, recordHeaderLen+b.valueLen)
	binary.BigEndian.PutUint32(r, uint32(len(r)-crcAt))
	binary.BigEndian.PutUint64(r[sequenceAt:], sequence)
	r[len(r)-1] = b.history
	binary.BigEndian.PutUint32(r[crcAt:], crc32.Checksum(r[flagsAt:], castagnoli))
	return r
}

func (b *fakeBroker) Backup(_ context.Context, request protocol.Backup) (result []byte, err error) {
	switch request.Action {
	case protocol.BackupBegin:
		metadata, cursors := []byte("metadata"), binary.BigEndian.AppendUint64(nil, b.next)
		m := &Manifest{
			Format: Format, ClusterID: b.cluster, Final: b.fenced, Metadata: BlobOf(metadata),
			Shards:     []Shard{{Cursors: BlobOf(cursors), Producers: BlobOf(nil)}},
			Partitions: []Partition{{Topic: 1, Name: "orders", First: b.first, Next: b.next}},
		}
		if b.describe != nil {
			b.describe(m)
		}
		description, _ := json.Marshal(m)
		b.state = [][]byte{description, metadata, cursors, nil}
		b.open++
		result = (&protocol.BackupCut{ID: 1, DescriptionLen: uint32(len(description))}).Append(nil)
	case protocol.BackupState:
		result = b.state[request.Item][request.Position:]
	case protocol.BackupRecords:
		result = b.record(request.Position)
	case protocol.BackupEnd:
		b.open--
	default:
		b.fenced = request.Action == protocol.BackupFence
	}
	if b.intercept != nil {
		return b.intercept(request, result)
	}
	return result, nil
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// take runs a backup that must succeed and verify.
func take(t *testing.T, dir string, b *fakeBroker) *Result {
	t.Helper()
	result, err := Take(t.Context(), dir, b, Options{})
	check(t, err)
	check(t, verify(t, dir))
	return result
}

func verify(t *testing.T, dir string) error {
	b, err := Open(dir)
	if err != nil {
		return err
	}
	defer b.Close()
	return b.Verify(t.Context(), nil)
}

// recordFiles returns the names of the partition's files.
func recordFiles(t *testing.T, dir string) string {
	t.Helper()
	entries, _ := os.ReadDir(filepath.Join(dir, "topics/1-0/0"))
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return strings.Join(names, " ")
}

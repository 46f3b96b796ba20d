package engine

import (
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

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// treeState describes every entry below dir by its modification time and content.
func treeState(t *testing.T, dir string) map[string]string {
	t.Helper()
	state := map[string]string{}
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		var b []byte
		if !info.IsDir() {
			b, err = os.ReadFile(path)
		}
		state[path] = fmt.Sprint(info.ModTime(), len(b), crc32.ChecksumIEEE(b))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return state
}

// newerFile locates a version byte, and the CRC-32C at crcAt that covers the rest of the bytes from..to (0: the file's
// end).
type newerFile struct {
	pattern                    string
	versionAt, crcAt, from, to int
}

// wantRefused raises the file's version and expects open to refuse it without touching dir. It then restores the file.
func (f newerFile) wantRefused(t *testing.T, dir string, open func() error) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, f.pattern))
	if len(paths) == 0 {
		t.Fatalf("no file matches %s", f.pattern)
	}
	original, err := os.ReadFile(paths[0])
	if err != nil {
		t.Fatal(err)
	}
	b := slices.Clone(original)
	switch {
	case f.from > 0: // a record, whose length precedes the checksum
		f.to = f.from + int(binary.BigEndian.Uint32(b[f.from-4:]))
	case f.to == 0:
		f.to = len(b)
	}
	b[f.versionAt] = 99
	binary.BigEndian.PutUint32(b[f.crcAt:], crc32.Checksum(slices.Concat(b[f.from:f.crcAt], b[f.crcAt+4:f.to]), crc32.MakeTable(crc32.Castagnoli)))
	if err := os.WriteFile(paths[0], b, 0o600); err != nil {
		t.Fatal(err)
	}
	before := treeState(t, dir)
	var v *wal.VersionError
	if err := open(); !errors.As(err, &v) || v.Version != 99 || !strings.Contains(err.Error(), "upgrade") {
		t.Fatalf("%+v: got %v, want an error that says to upgrade", f, err)
	}
	if !maps.Equal(before, treeState(t, dir)) {
		t.Errorf("%+v: the refused start changed the directory", f)
	}
	if err := os.WriteFile(paths[0], original, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestEngine_ANewerFileInAnyShardIsRefusedUntouched(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.Shards, o.MetadataSnapshotRecords = 2, 2
	e := mustOpen(t, o)
	p := newPeer(t, e)
	for i := range 4 {
		topic := p.declare(fmt.Sprint("t", i), 1).TopicID
		if _, err := p.publishN(topic, 0, 1); err != nil {
			t.Fatal(err)
		}
		r := newPeer(t, e).subscribe("g", topic)
		if m := r.next(); r.ack(&m) != nil {
			t.Fatal("ACK failed")
		}
	}
	mustClose(t, e)
	for _, f := range []newerFile{
		{"shard-1/topics/*/*/*.mqs", 4, 32, 0, 4096},
		{"shard-1/topics/*/*/*.mqi", 4, 36, 0, 0},
		{"shard-1/ledger/1/delivery.mql", 4, 32, 0, 4096},
		{"shard-1/ledger/1/cursor.mqc", 32, 8, 0, 0},
		{"shard-1/journal/1/dedup.mmdd", 32, 8, 0, 0},
		{"metadata/mmms-*.bin", 32, 8, 0, 0},
	} {
		f.wantRefused(t, o.DataDir, func() error { _, err := Open(o); return err })
	}
	mustClose(t, mustOpen(t, o))
}

func TestNode_DataSeveralVersionsAheadIsNotSetAside(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	c.commit(protocol.Pub{TopicID: c.declare("orders", 1).TopicID, Value: []byte("x")})
	id, _ := followers(c.leader())
	c.awaitInSync("before", id)
	c.stop(id)
	dir := c.dirs[id]
	open := func() error { _, err := c.open(id); return err }

	snapshots, _ := filepath.Glob(filepath.Join(dir, "metadata/mmms-*"))
	for _, path := range snapshots { // so that the first record is replayed
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	newerFile{"metadata/mmml-*.log", 4096 + wal.RecordHeaderLen, 4100, 4100, 0}.wantRefused(t, dir, open)

	// This damage alone would make the node set everything aside.
	if err := os.Truncate(filepath.Join(dir, "journal/0/journal-000001.mmj"), 10); err != nil {
		t.Fatal(err)
	}
	newerFile{"topics/*/*/*.mqi", 4, 36, 0, 0}.wantRefused(t, dir, open)
}

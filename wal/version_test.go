package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
)

func sealCRC(off int) func([]byte) {
	return func(b []byte) { binary.BigEndian.PutUint32(b[off:], format.CRCWithout(b, off)) }
}

func sealXXH(off int) func([]byte) {
	return func(b []byte) { binary.BigEndian.PutUint64(b[off:], xxhash.Sum64(b[:off])) }
}

func TestCheckVersion_TellsNewerFilesFromDamagedOnes(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := lived(t, o)
	n.close()
	n = n.reopen(n.d, o) // writes the second slot of the mark file
	n.close()
	replica, err1 := OpenReplicaFile(n.d, o.Store.Pool, testDataDir, 1)
	catchup, err2 := OpenCatchupFile(n.d, o.Store.Pool, testDataDir, 0)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(replica.Close(n.d), catchup.Close(n.d)); err != nil {
		t.Fatal(err)
	}
	const newestData = 200 // above the first byte of the test snapshots
	header := func(b []byte) { sealCRC(format.SegmentCRCOffset)(b[:format.SegmentHeaderLen]) }
	table := func(b []byte) {
		format.SealTable(b[:format.TableHeaderLen+format.TableRowLen*binary.BigEndian.Uint32(b[20:])])
	}
	longerState := func(b []byte) { b[format.StateUsed] = 1; sealXXH(format.StateSumOffset)(b) }
	snapshot := sealCRC(format.SnapshotCRCOffset)
	for name, c := range map[string]struct {
		file      string
		at, slots int
		supported uint8
		seal      func([]byte)
	}{
		"journal":              {journal.Suffix, 4, 1, journal.Version, sealXXH(40)},
		"mark":                 {journal.MarkName, 4, 2, journal.MarkVersion, sealXXH(56)},
		"checkpoint table":     {format.TableFile, 4, 2, format.TableVersion, table},
		"segment":              {format.SegmentSuffix, 4, 1, format.SegmentFormatVersion, header},
		"segment header":       {format.SegmentSuffix, 5, 1, format.SegmentHeaderVersion, header},
		"index":                {format.IndexSuffix, 4, 1, format.IndexVersion, sealCRC(format.IndexCRCOffset)},
		"partition checkpoint": {format.CheckpointFile, 4, 1, format.CheckpointVersion, sealCRC(5)},
		"ledger":               {format.LedgerActive, 4, 1, format.SegmentFormatVersion, header},
		"metadata log":         {format.MetadataPrefix, 4, 1, format.SegmentFormatVersion, header},
		"metadata snapshot":    {format.SnapshotPrefix, 4, 1, format.SnapshotVersion, snapshot},
		"cursor snapshot":      {format.CursorFile, 4, 1, format.SnapshotVersion, snapshot},
		"dedup snapshot":       {format.DedupFile, 4, 1, format.SnapshotVersion, snapshot},
		"metadata data":        {format.SnapshotPrefix, format.SnapshotHeaderLen, 1, newestData, snapshot},
		"cursor data":          {format.CursorFile, format.SnapshotHeaderLen, 1, newestData, snapshot},
		"dedup data":           {format.DedupFile, format.SnapshotHeaderLen, 1, newestData, snapshot},
		"replica state":        {format.ReplicaStateFile, 4, 2, format.ReplicaFormat.Version, sealXXH(format.StateSumOffset)},
		"longer replica state": {format.ReplicaStateFile, 4, 2, format.ReplicaFormat.Version, longerState},
		"catch-up state":       {format.CatchupFile, 5, 2, format.CatchupFormat.Version, sealXXH(format.StateSumOffset)},
	} {
		t.Run(name, func(t *testing.T) {
			source := find(t, n.d, c.file)
			path := filepath.Join(t.TempDir(), filepath.Base(source))
			check := func(b []byte) error {
				if err := os.WriteFile(path, b, 0o600); err != nil {
					t.Fatal(err)
				}
				return CheckVersion(path, func(SnapshotKind) uint8 { return newestData })
			}
			if b := n.d.ReadFile(source); errors.Join(check(b), check(b[:7]), check(nil)) != nil {
				t.Error("the current version, whole or truncated, was refused")
			}
			for i := range c.slots {
				for _, version := range []uint8{c.supported + 1, c.supported + 2, 255} {
					b := n.d.ReadFile(source)
					slot := b[i*ring.BlockSize:]
					slot[c.at] = version
					if err := check(b); err != nil {
						t.Errorf("slot %d, version byte damaged to %d: %v", i, version, err)
					}
					c.seal(slot)
					var v *VersionError
					want := VersionError{Path: path, Version: version, Supported: c.supported, Intact: true}
					if err := check(b); !errors.As(err, &v) || *v != want || !strings.Contains(err.Error(), "upgrade") {
						t.Errorf("slot %d, intact version %d: %v", i, version, err)
					}
				}
			}
		})
	}
}

func TestStore_NewerIndexIsNotRebuilt(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := lived(t, o)
	path := n.s.streams.get(p0).indexPath(1)
	n.close()
	b := n.d.ReadFile(path)
	b[4] += 2
	sealCRC(format.IndexCRCOffset)(b)
	n.d.WriteFile(path, b)
	n = n.reopen(n.d, o)
	if _, err := n.readAll(p0, 1, 0); !isNewerFormat(err) {
		t.Errorf("read: %v", err)
	}
	n.close()
	if !bytes.Equal(n.d.ReadFile(path), b) {
		t.Error("the index was overwritten")
	}
}

func TestOpen_NewerMetadataRecordIsNotQuarantined(t *testing.T) {
	n, o := killedWithMetadata(t)
	last := Sequence(len(n.acked[md]))
	for where, seq := range map[string]Sequence{"log file": last - 5, "journal": last} {
		d, h := n.d.Clone(), newMemory()
		h.reject = func(id StreamID, r *Record) error {
			if id == md && r.Sequence == seq {
				return &VersionError{Version: 3, Supported: 1, Intact: true}
			}
			return nil
		}
		if _, _, _, err := Open(o, d, h); !isNewerFormat(err) || !d.Equal(n.d) {
			t.Errorf("in the %s: %v; directory unchanged: %t", where, err, d.Equal(n.d))
		}
	}
}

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
)

func sealCRC(off int) func([]byte) {
	return func(b []byte) { binary.BigEndian.PutUint32(b[off:], crcWithout(b, off)) }
}

func sealXXH(off int) func([]byte) {
	return func(b []byte) { binary.BigEndian.PutUint64(b[off:], xxhash.Sum64(b[:off])) }
}

func TestCheckVersion_TellsNewerFilesFromDamagedOnes(t *testing.T) {
	o := smallStore(testPool(t))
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
	header := func(b []byte) { sealCRC(segmentCRCOffset)(b[:segmentHeaderLen]) }
	table := func(b []byte) { sealTable(b[:tableHeaderLen+tableRowLen*binary.BigEndian.Uint32(b[20:])]) }
	longerState := func(b []byte) { b[stateUsed] = 1; sealXXH(stateSumOffset)(b) }
	snapshot := sealCRC(snapshotCRCOffset)
	for name, c := range map[string]struct {
		file      string
		at, slots int
		supported uint8
		seal      func([]byte)
	}{
		"journal":              {journalSuffix, 4, 1, journalVersion, sealXXH(40)},
		"mark":                 {markName, 4, 2, markVersion, sealXXH(56)},
		"checkpoint table":     {tableFile, 4, 2, tableVersion, table},
		"segment":              {segmentSuffix, 4, 1, segmentFormatVersion, header},
		"segment header":       {segmentSuffix, 5, 1, segmentHeaderVersion, header},
		"index":                {indexSuffix, 4, 1, indexVersion, sealCRC(indexCRCOffset)},
		"partition checkpoint": {checkpointFile, 4, 1, checkpointVersion, sealCRC(5)},
		"ledger":               {ledgerActive, 4, 1, segmentFormatVersion, header},
		"metadata log":         {metadataPrefix, 4, 1, segmentFormatVersion, header},
		"metadata snapshot":    {snapshotPrefix, 4, 1, snapshotVersion, snapshot},
		"cursor snapshot":      {cursorFile, 4, 1, snapshotVersion, snapshot},
		"dedup snapshot":       {dedupFile, 4, 1, snapshotVersion, snapshot},
		"metadata data":        {snapshotPrefix, snapshotHeaderLen, 1, newestData, snapshot},
		"cursor data":          {cursorFile, snapshotHeaderLen, 1, newestData, snapshot},
		"dedup data":           {dedupFile, snapshotHeaderLen, 1, newestData, snapshot},
		"replica state":        {replicaStateFile, 4, 2, replicaFormat.version, sealXXH(stateSumOffset)},
		"longer replica state": {replicaStateFile, 4, 2, replicaFormat.version, longerState},
		"catch-up state":       {catchupFile, 5, 2, catchupFormat.version, sealXXH(stateSumOffset)},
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
	o := smallStore(testPool(t))
	n := lived(t, o)
	path := n.s.streams.get(p0).indexPath(1)
	n.close()
	b := n.d.ReadFile(path)
	b[4] += 2
	sealCRC(indexCRCOffset)(b)
	n.d.WriteFile(path, b)
	n = n.reopen(n.d, o)
	if _, err := n.readAll(p0, 1, 0); !intactNewer(err) {
		t.Errorf("read: %v", err)
	}
	if n.close(); !bytes.Equal(n.d.ReadFile(path), b) {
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
		if _, _, _, err := Open(o, d, h); !intactNewer(err) || !d.Equal(n.d) {
			t.Errorf("in the %s: %v; directory unchanged: %t", where, err, d.Equal(n.d))
		}
	}
}

package wal

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// CheckVersion returns a *VersionError if the file at path is intact and has a newer format than this build reads. It
// only reads, and for most files only the first block. It returns nil for a damaged, unreadable or foreign file, which
// is left to recovery.
//
// Open refuses newer files too, but it does not read every file and may have written by the time it meets one. To leave
// a directory untouched, check all its files first.
//
// The data of a snapshot begins with a version byte of its own; newest returns the highest that the caller reads.
func CheckVersion(path string, newest func(SnapshotKind) uint8) error {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	if err := (versionProbe{f, info.Size(), newest}).check(filepath.Base(path)); isNewerFormat(err) {
		return format.WithPath(path, err)
	}
	return nil
}

// isNewerFormat reports whether err is about a file that a newer build is proven to have written.
func isNewerFormat(err error) bool {
	var v *VersionError
	return errors.As(err, &v) && v.Intact
}

// versionProbe passes one file to its decoder. Decoders check the version before the file's identity, so the probe
// supplies none.
type versionProbe struct {
	f             *os.File
	size          int64
	newestVersion func(SnapshotKind) uint8
}

// read returns n bytes from off, with zeros in place of what cannot be read.
func (p versionProbe) read(off, n int64) []byte {
	b := make([]byte, n)
	_, _ = p.f.ReadAt(b, off) // a failed read shows as a checksum mismatch
	return b
}

func (p versionProbe) check(name string) (err error) {
	for _, kind := range []StreamKind{Messages, Ledger, Metadata} {
		if _, ok := format.ParseLogName(kind, name); ok || (kind == Ledger && name == format.LedgerActive) {
			_, err = format.DecodeSegmentHeader(p.read(0, format.SegmentHeaderLen), kind)
			return err
		}
	}
	_, isJournal := journal.ParseFileName(name)
	_, isMetadata := format.ParseMetadataSnapshotName(name)
	switch {
	case isJournal:
		_, err = journal.DecodeFileHeader("", p.read(0, journal.FileHeaderLen), 0, 0)
	case strings.HasSuffix(name, format.IndexSuffix) && p.read(4, 1)[0] > format.IndexVersion:
		_, err = format.DecodeIndex(p.read(0, min(p.size, maxIndexFileBytes)), StreamID{}, 0)
	case name == format.CheckpointFile:
		_, err = format.DecodeCheckpoint(p.read(0, min(p.size, ring.BlockSize)))
	case isMetadata:
		err = p.checkSnapshot(SnapshotMetadata)
	case name == format.CursorFile:
		err = p.checkSnapshot(SnapshotCursors)
	case name == format.DedupFile:
		err = p.checkSnapshot(SnapshotDedup)
	case name == format.TableFile:
		err = p.checkSlotFile(min(p.size/2&^(ring.BlockSize-1), ring.MaxSlab), func(b []byte) error { _, _, err := format.DecodeTable(b, 0); return err })
	case name == journal.MarkName:
		err = p.checkSlotFile(journal.MarkSlotLen, func(b []byte) error { _, _, err := journal.DecodeMark("", b, 0); return err })
	case name == format.ReplicaStateFile:
		err = p.checkSlotFile(format.StateSlotLen, func(b []byte) error { _, err := format.ReplicaFormat.Check("", b); return err })
	case name == format.CatchupFile:
		err = p.checkSlotFile(format.StateSlotLen, func(b []byte) error { _, err := format.CatchupFormat.Check("", b); return err })
	}
	return err
}

// checkSlotFile checks a file of two slots. One newer slot is enough to refuse it.
func (p versionProbe) checkSlotFile(size int64, decode func([]byte) error) error {
	if err := decode(p.read(0, size)); isNewerFormat(err) {
		return err
	}
	return decode(p.read(size, size))
}

// checkSnapshot checks the versions of a snapshot file and of its data.
func (p versionProbe) checkSnapshot(kind SnapshotKind) error {
	head := p.read(0, format.SnapshotHeaderLen+1)
	version, supported := head[format.SnapshotHeaderLen], p.newestVersion(kind)
	if (head[4] <= format.SnapshotVersion && version <= supported) || p.size > MaxSnapshotBytes+format.SnapshotHeaderLen {
		return nil
	}
	b := p.read(0, p.size)
	h, err := format.DecodeSnapshotHeader(b, kind, p.size)
	if err != nil {
		return err
	}
	return &VersionError{Version: version, Supported: supported, Intact: h.CheckData(b, b[format.SnapshotHeaderLen:]) == nil}
}

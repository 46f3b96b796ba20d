package sim

import (
	"encoding/binary"
	"hash/crc32"
	"path"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// Reading records from raw files, as somebody would who has nothing else left. No index, ledger row or metadata is
// used.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// isSegment also accepts segments that a node has set aside or keeps under another name.
func isSegment(p string) bool { return strings.Contains(path.Base(p), ".mqs") && !isPending(p) }

// isPending recognizes the copy of a journal's pending rounds. Like the journal, it may have uncommitted records.
func isPending(p string) bool { return strings.HasPrefix(path.Base(p), "pending-") }

// intactRecord returns the length of the record at the start of b, or 0 if there is none with a correct checksum.
func intactRecord(b []byte) int {
	if len(b) < wal.RecordHeaderLen {
		return 0
	}
	be := binary.BigEndian
	n := 4 + int(be.Uint32(b))
	if n > len(b) || n != wal.RecordHeaderLen+int(be.Uint16(b[10:]))+int(be.Uint32(b[12:])) ||
		be.Uint32(b[4:]) != crc32.Checksum(b[8:n], castagnoli) {
		return 0
	}
	return n
}

// salvageSegment visits the intact records of a segment or run file, also those after damage. It leaves out gap
// records, which have no messages. end is a record's end in b.
func salvageSegment(b []byte, visit func(stream wal.StreamID, r *wal.Record, end int)) {
	if len(b) < ring.BlockSize {
		return
	}
	be := binary.BigEndian
	var stream wal.StreamID // unknown if the header is damaged
	if be.Uint32(b[32:]) == crc32.Update(crc32.Checksum(b[:32], castagnoli), castagnoli, b[36:ring.BlockSize]) {
		stream = wal.StreamID{Kind: wal.Messages, Topic: be.Uint16(b[6:]), Partition: be.Uint16(b[8:])}
	}
	var r wal.Record
	for off := ring.BlockSize; off+wal.RecordHeaderLen <= len(b); {
		if be.Uint64(b[off:])|be.Uint64(b[off+8:])|be.Uint64(b[off+16:]) == 0 {
			off += 21 // no record begins with four zeros
		} else if intactRecord(b[off:]) == 0 {
			off++
		} else {
			off += wal.PeekRecord(b[off:], &r)
			if !r.IsGap() {
				visit(stream, &r, off)
			}
		}
	}
}

// salvageJournal visits the messages of a journal file's rounds after the checkpoint. Older rounds may be overwritten
// at any time, so they keep nothing.
func salvageJournal(d *simdisk.Disk, p string, b []byte, visit func(wal.StreamID, *wal.Record)) {
	var checkpoint, round wal.RoundNumber
	found := func(f inspect.Finding) error {
		switch f := f.(type) {
		case *inspect.TableFound:
			checkpoint = max(checkpoint, f.Round)
		case *inspect.RoundFound:
			round = f.Number
		case *inspect.RecordFound:
			if round > checkpoint && f.Stream.Kind == wal.Messages && !f.Record.IsGap() {
				visit(f.Stream, f.Record)
			}
		default:
		}
		return nil
	}
	table := path.Join(path.Dir(p), "partitions.mmck")
	_ = inspect.Bytes(table, d.ReadFile(table), found) // what cannot be read counts as missing
	_ = inspect.Bytes(p, b, found)
}

// topicOfPath returns the topic in whose directory a file is, or 0.
func topicOfPath(p string) uint16 {
	_, rest, _ := strings.Cut(p, "/topics/")
	dir, _, _ := strings.Cut(rest, "/")
	if dir == "" {
		return 0
	}
	id, _ := strconv.ParseUint(dir, 10, 16)
	return uint16(id)
}

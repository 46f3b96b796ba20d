package inspect

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// RunFound is an entry of a round whose records lie in a run file.
type RunFound struct {
	Stream      format.StreamID
	First, Last format.Sequence
	// File is the name of the run file. Offset and Length locate the records in it, in bytes.
	File           string
	Offset, Length int64
}

func runsFound(runs []journal.Run) (list []RunFound) {
	for _, r := range runs {
		list = append(list, RunFound{
			Stream: r.Stream, First: r.First, Last: r.Last(), File: r.File, Offset: r.Offset, Length: int64(r.Len),
		})
	}
	return list
}

// inspectRunFile lists the records of a run file. It reports no damage, because a healthy file may hold the remains of
// torn or discarded rounds. Only the rounds that refer to the file show which bytes matter; see checkRuns.
func (in *inspector) inspectRunFile() error {
	head, err := in.readAt(0, format.SegmentHeaderLen)
	if err != nil {
		return err
	}
	h, bad := format.DecodeSegmentHeader(head, format.Messages)
	if bad != nil {
		return in.visit(&UnusedFound{Length: in.size, Zero: format.AllZero(head)})
	}
	found := &LogFound{Stream: h.Stream, Journal: h.Journal, Base: h.Base, CreatedMs: h.CreatedMs}
	if err := in.visit(found); err != nil {
		return err
	}
	var rec format.Record
	for off := int64(format.SegmentHeaderLen); off < in.size; {
		b, err := in.readAt(off, ring.BlockSize)
		if err != nil || len(b) < format.RecordLenBias {
			return err
		}
		if n := int64(binary.BigEndian.Uint32(b)) + format.RecordLenBias; n > int64(len(b)) && n <= format.MaxRecordLen {
			if b, err = in.readAt(off, int(n)); err != nil {
				return err
			}
		}
		n, bad := format.DecodeRecord(b, &rec)
		if bad != nil { // padding, or the rest of a torn write
			off = format.NextBlock(off)
			continue
		}
		if err := in.visit(&RecordFound{Offset: off, Length: int64(n), Stream: h.Stream, Record: &rec}); err != nil {
			return err
		}
		off += int64(n)
	}
	return nil
}

// checkRuns verifies that the run files hold the records of round n, which begins at the offset at. It skips a round
// whose run files may have been removed after a checkpoint.
func (s *roundScan) checkRuns(n format.RoundNumber, runs []journal.Run, at int64) error {
	if !s.isRealFile || len(runs) == 0 || n <= s.runFilesRemovedUpTo {
		return nil
	}
	dir := filepath.Dir(s.path)
	for i := range runs {
		bad, err := checkRun(dir, &runs[i])
		if err != nil {
			return err
		}
		if bad == nil {
			continue
		}
		// Read the removal record only now, because a running broker may just have removed the file.
		s.runFilesRemovedUpTo, err = runsRemovedUpTo(dir)
		if err != nil || n <= s.runFilesRemovedUpTo {
			return err
		}
		return s.reportDamage(at, 0, s.incompleteRoundError(at, n, bad))
	}
	return nil
}

func checkRun(dir string, run *journal.Run) (bad, err error) {
	f, err := os.Open(filepath.Join(dir, run.File))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("its run file %s is missing", run.File), nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := make([]byte, run.Len)
	n, err := f.ReadAt(b, run.Offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return run.Verify(b[:n]), nil
}

// runsRemovedUpTo returns the round up to which the run files in dir may be gone.
func runsRemovedUpTo(dir string) (upTo format.RoundNumber, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if n, ok := journal.ParseRemovedName(e.Name()); ok {
			upTo = max(upTo, n)
		}
	}
	return upTo, err
}

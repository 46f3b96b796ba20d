package inspect

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

var (
	errPadding = errors.New("the padding up to the next block is not zero")
	// Writeback creates a file some time before it writes to it.
	errEmptyLogFile = errors.New("the file is empty: what belongs there is in the journal, if the broker was killed before it was written out")
	errTornTail     = errors.New("the file ends inside a record: a torn tail, if nothing beyond it was durable")
)

// logScan is a walk over the records of a log file.
type logScan struct {
	*inspector
	stream format.StreamID
	// nextSequence is the expected sequence, or 0 if that is unknown.
	nextSequence format.Sequence
	off          int64
	// paddingStart is where the padding that ends at off began, or -1 if there is none.
	paddingStart int64
	// searchBudgetBytes is how many more bytes may be checked in search of a record after damage. It bounds the time
	// that a malformed file can take.
	searchBudgetBytes int64
}

// inspectLog inspects a segment, ledger or metadata log (MMQS, MMLQ or MMML).
func (in *inspector) inspectLog(kind format.StreamKind) error {
	head, err := in.readAt(0, format.SegmentHeaderLen)
	if err != nil {
		return err
	}
	s := logScan{inspector: in, stream: format.StreamID{Kind: kind}, off: format.SegmentHeaderLen, paddingStart: -1, searchBudgetBytes: 4*in.size + format.MaxRecordLen}
	h, err := format.DecodeSegmentHeader(head, kind)
	var version *format.VersionError
	switch {
	case errors.As(err, &version):
		return in.reportDamage(0, in.size, err)
	case err != nil: // the records may still be intact
		if err := in.reportDamage(0, format.SegmentHeaderLen, err); err != nil {
			return err
		}
	default:
		s.stream, s.nextSequence = h.Stream, h.Base
		found := &LogFound{Stream: h.Stream, Journal: h.Journal, Base: h.Base, CreatedMs: h.CreatedMs}
		if err := in.visit(found); err != nil {
			return err
		}
		if err := in.checkLogPath(&h); err != nil {
			return err
		}
	}
	return s.run()
}

func (in *inspector) checkLogPath(h *format.SegmentHeader) error {
	if h.Stream.Kind == format.Messages {
		return in.checkPathMatches(h.Stream, h.Base, format.SegmentSuffix)
	}
	if base, ok := format.ParseLogName(h.Stream.Kind, filepath.Base(in.path)); ok && base != h.Base {
		return in.reportDamage(0, 0, format.ErrMisplaced)
	}
	return nil
}

func (s *logScan) run() error {
	var rec format.Record
	for s.off < s.size {
		b, err := s.readAt(s.off, 4)
		if err != nil {
			return err
		}
		if len(b) < 4 && !format.AllZero(b) {
			if err := s.skipDamage(0, errTornTail); err != nil {
				return err
			}
			continue
		}
		if len(b) < 4 || binary.BigEndian.Uint32(b) == 0 {
			if err := s.skipPadding(); err != nil {
				return err
			}
			continue
		}
		n, err := s.decodeRecord(&rec)
		if err != nil {
			var corrupt *format.CorruptionError
			if !errors.As(err, &corrupt) && !errors.Is(err, format.ErrShort) {
				return err
			}
			if errors.Is(err, format.ErrShort) {
				err = errTornTail
			}
			if err := s.skipDamage(n, err); err != nil {
				return err
			}
			continue
		}
		if err := s.reportRecord(&rec, n); err != nil {
			return err
		}
	}
	return s.reportPadding()
}

// decodeRecord decodes the record at off. On an error, n is the length that the record claims, or 0 if that is out of
// range.
func (s *logScan) decodeRecord(rec *format.Record) (n int64, err error) {
	b, err := s.readAt(s.off, 4)
	if err != nil {
		return 0, err
	}
	if len(b) == 4 {
		if claimed := int64(binary.BigEndian.Uint32(b)) + format.RecordLenBias; claimed >= format.RecordHeaderLen && claimed <= format.MaxRecordLen {
			n = claimed
		}
	}
	if b, err = s.readAt(s.off, int(n)); err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, &format.CorruptionError{Cause: format.ErrRecordLen}
	}
	if _, err := format.DecodeRecord(b, rec); err != nil {
		return n, err
	}
	return n, nil
}

func (s *logScan) reportRecord(rec *format.Record, n int64) error {
	if err := s.reportPadding(); err != nil {
		return err
	}
	if s.nextSequence != 0 && rec.Sequence != s.nextSequence {
		err := &format.CorruptionError{Stream: s.stream, Sequence: rec.Sequence, Cause: fmt.Errorf("expected sequence %d here", s.nextSequence)}
		if err := s.reportDamage(s.off, 0, err); err != nil {
			return err
		}
	}
	if err := s.visit(&RecordFound{Offset: s.off, Length: n, Stream: s.stream, Record: rec}); err != nil {
		return err
	}
	s.nextSequence = rec.Last() + 1
	s.off += n
	return nil
}

// skipPadding skips the rest of the block, and reports damage if it is not all zeros.
func (s *logScan) skipPadding() error {
	end := min(format.NextBlock(s.off), s.size)
	b, err := s.readAt(s.off, int(end-s.off))
	if err != nil {
		return err
	}
	if len(b) == 0 { // the file became shorter meanwhile
		s.off = s.size
		return nil
	}
	if s.paddingStart < 0 {
		s.paddingStart = s.off
	}
	start := s.off
	s.off = end
	for i, c := range b {
		if c != 0 {
			if err := s.reportPadding(); err != nil {
				return err
			}
			return s.reportDamage(start+int64(i), end-start-int64(i), errPadding)
		}
	}
	return nil
}

func (s *logScan) reportPadding() error {
	if s.paddingStart < 0 {
		return nil
	}
	found := &PaddingFound{Offset: s.paddingStart, Length: s.off - s.paddingStart}
	s.paddingStart = -1
	return s.visit(found)
}

// skipDamage reports that no record can be read at off, and advances to the next intact one. It tries the end that the
// damaged record claims, and then each block boundary. If it finds none, the scan ends.
func (s *logScan) skipDamage(claimed int64, cause error) error {
	if err := s.reportPadding(); err != nil {
		return err
	}
	at := s.off
	var ok bool
	var err error
	if claimed > 0 {
		s.off = at + claimed
		if ok, err = s.atIntactRecord(); err != nil {
			return err
		}
	}
	for block := format.NextBlock(at); !ok; block += ring.BlockSize {
		s.off = block
		if block >= s.size || s.searchBudgetBytes < 0 {
			s.off = s.size
			break
		}
		if ok, err = s.atIntactRecord(); err != nil {
			return err
		}
	}
	var corrupt *format.CorruptionError
	if !errors.As(cause, &corrupt) {
		corrupt = &format.CorruptionError{Cause: cause}
	}
	c := *corrupt
	c.Stream = s.stream
	if c.Sequence == 0 {
		c.Sequence = s.nextSequence
	}
	s.nextSequence = 0 // an unknown number of records was lost
	return s.reportDamage(at, s.off-at, &c)
}

// atIntactRecord reports whether an intact record starts at off whose sequence is not below the expected one. It
// charges the check to searchBudgetBytes.
func (s *logScan) atIntactRecord() (bool, error) {
	b, err := s.readAt(s.off, format.RecordHeaderLen)
	if err != nil || len(b) < format.RecordHeaderLen {
		return false, err
	}
	n := int64(binary.BigEndian.Uint32(b)) + format.RecordLenBias
	keyLen, valueLen := int64(binary.BigEndian.Uint16(b[10:])), int64(binary.BigEndian.Uint32(b[12:]))
	if n > format.MaxRecordLen || n != format.RecordHeaderLen+keyLen+valueLen || n > s.size-s.off {
		return false, nil
	}
	s.searchBudgetBytes -= n
	var rec format.Record
	_, err = s.decodeRecord(&rec)
	var corrupt *format.CorruptionError
	if errors.As(err, &corrupt) || errors.Is(err, format.ErrShort) {
		return false, nil
	}
	return err == nil && (s.nextSequence == 0 || rec.Sequence >= s.nextSequence), err
}

package journal

import (
	"bytes"
	"errors"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

var errHeaderChanged = errors.New("the file's header is damaged")

// Scrub verifies the old parts of one journal file that every start depends on. One is the header, which is written
// only once. The other, in the file being written, is the checkpointed rounds, because recovery follows the chain
// through them. The caller does the reading, and need not be on the journal's goroutine.
type Scrub struct {
	journalID int
	file      *File
	// firstRound is File.firstRound as of when the header was read, and tail is the last round verified. done is set
	// when no checkpointed round is left to verify.
	firstRound uint64
	tail       chainTail
	done       bool
	// nextRoundBytes is the size of the next round, if the last window ended inside it.
	nextRoundBytes int64
}

// Scrubs returns a Scrub for each of the journal's files. Any goroutine may call it.
func Scrubs(j *Journal) (list []*Scrub) {
	for f := j.newestFile.Load(); f != nil; f = f.nextOlderFile {
		list = append(list, &Scrub{journalID: j.opts.ID, file: f})
	}
	return list
}

// Path returns the file's path.
func (s *Scrub) Path() string { return s.file.path }

// AtHeader reports whether the header has yet to be verified.
func (s *Scrub) AtHeader() bool { return s.tail.off == 0 }

// PutHeader encodes the file's correct header into b.
func (s *Scrub) PutHeader(b []byte) { PutFileHeader(b, s.journalID, s.file) }

// Current reports whether the results so far are still valid. They are not once the journal has switched to or from
// this file, because its rounds may have been overwritten.
func (s *Scrub) Current() bool { return s.AtHeader() || s.file.firstRound.Load() == s.firstRound }

// Window returns the next range to read, of about piece bytes, or an empty one at the end.
func (s *Scrub) Window(piece int64) (from, to int64) {
	switch {
	case s.AtHeader():
		return 0, FileHeaderLen
	case s.done:
		return 0, 0
	}
	return s.tail.off, min(s.tail.off+max(piece, s.nextRoundBytes), s.file.Size)
}

// Verify checks b, the bytes of the range that Window returned, and returns how many of them it has verified. The
// rounds up to upTo must have been durable before the header was read.
func (s *Scrub) Verify(b []byte, upTo format.RoundNumber) (int64, error) {
	from := s.tail.off
	var err error
	if s.AtHeader() {
		err = s.verifyHeader(b)
	} else {
		err = s.verifyRounds(b, upTo)
	}
	if err != nil {
		return 0, &format.CorruptionError{Path: s.Path(), Offset: s.tail.off, Cause: err}
	}
	s.done = s.firstRound == 0 || s.tail.number >= upTo
	return s.tail.off - from, nil
}

func (s *Scrub) verifyHeader(b []byte) error {
	want := make([]byte, FileHeaderLen)
	s.PutHeader(want)
	if !bytes.Equal(b, want) {
		return errHeaderChanged
	}
	s.firstRound = s.file.firstRound.Load()
	s.tail = chainTail{number: format.RoundNumber(max(s.firstRound, 1) - 1), off: FileHeaderLen}
	return nil
}

func (s *Scrub) verifyRounds(b []byte, upTo format.RoundNumber) error {
	t := &s.tail
	for s.nextRoundBytes = 0; len(b) > 0 && t.number < upTo; {
		h, err := PeekRoundHeader(b, s.journalID, s.file.Key)
		if err != nil {
			return err
		}
		if t.off == FileHeaderLen {
			t.sum = h.Prev // its predecessor is in another file
		}
		size := int64(format.BlockAlign(h.Size))
		if t.off+size > s.file.Size {
			return errRoundTruncated
		}
		if size > int64(len(b)) {
			s.nextRoundBytes = size
			return nil
		}
		if err := errors.Join(verifyRound(b, &h, s.file.Key), t.checkNext(&h)); err != nil {
			return err
		}
		t.number, t.sum, t.off, b = h.Number, h.Sum, t.off+size, b[size:]
	}
	return nil
}

// Retire makes the journal switch to another file, if it is writing to this one. After the next checkpoint, recovery
// then begins beyond the damage.
func (s *Scrub) Retire() { s.file.retireRequested.Store(true) }

package journal

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Payload returns the encoded entries of a sealed round, including their headers and the position record. The leader
// sends these bytes to its followers, which pass them to AppendPayload. They are immutable, and valid as long as the
// caller holds a reference. If the round is Scattered, they are a copy.
func (r *Round) Payload() []byte {
	if r.Scattered() {
		return slices.Concat(r.AppendPieces(nil)...)
	}
	return r.buf[RoundHeaderLen:r.encodedBytes:r.encodedBytes]
}

// Scattered reports whether the payload of a sealed round lies in several pieces of memory.
func (r *Round) Scattered() bool { return r.placedBytes > 0 }

// PayloadLen returns the length of Payload.
func (r *Round) PayloadLen() int { return r.encodedBytes - RoundHeaderLen }

// AppendPieces appends the pieces of a sealed round's payload to dst, in order and without copying their bytes. They
// are valid as long as the caller holds a reference.
func (r *Round) AppendPieces(dst [][]byte) [][]byte {
	start, end := RoundHeaderLen, RoundHeaderLen // the part of the buffer that is not in dst yet
	for i := range r.Entries {
		e := &r.Entries[i]
		end += entryHeaderLen
		if r.placedRunOf(e.Stream) == nil {
			end += int(e.Len)
			continue
		}
		dst = append(dst, r.buf[start:end:end], r.Data(e))
		start = end
	}
	if start < end {
		dst = append(dst, r.buf[start:end:end])
	}
	return dst
}

// AppendPayload turns a payload that another node sealed (Round.Payload) into the gathering round, so that both nodes'
// rounds have the same entries. payload is borrowed until it returns. Call Seal next, without Stamp.
//
// The payload is untrusted. Its entries and records must be well formed and the last entry must be the position;
// otherwise the error matches ErrPayload. The other errors are those of Append, where ErrRoundFull means that a round
// is already gathering. On an error nothing was appended.
func (j *Journal) AppendPayload(payload []byte) error {
	switch {
	case j.err != nil:
		return j.err
	case !j.opts.Stamped:
		panic("wal: AppendPayload to a journal without Stamped")
	case j.gatheringRound != nil:
		return format.ErrRoundFull
	}
	size := RoundHeaderLen + len(payload)
	if size > maxRoundLen {
		return ErrRecordTooLarge
	}
	// A payload may not use the reserve, whatever it holds, because a follower that becomes leader needs space for its
	// opening round. Refusing is safe: the leader keeps the rounds that a follower cannot accept yet. The exception is
	// a payload that holds only a position, such as the leader's opening round.
	kind := format.Messages
	if len(payload) == positionEntryLen {
		kind = format.Replica
	}
	if err := j.admitRound(kind, size); err != nil {
		return err
	}
	r := j.newRound(size)
	if r == nil {
		return format.ErrNoMemory
	}
	j.beginPlacing(r)
	err := j.copyEntries(r, payload)
	if err == nil && !r.hasPosition {
		err = ErrNoPosition
	}
	if err != nil {
		r.Release()
		return &payloadError{err}
	}
	j.gatheringRound = r
	return nil
}

// copyEntries copies the entries of a payload into r. It verifies and hashes each copy while that is in the CPU's cache.
func (j *Journal) copyEntries(r *Round, payload []byte) error {
	for len(payload) > 0 {
		e, err := r.peekEntry(payload)
		if err != nil {
			return err
		}
		records := payload[entryHeaderLen:][:e.Len]
		j.splitter.placer.ensureSpace(j.opts.Pool, r, e.Stream, len(records))
		space, off := r.spaceFor(e.Stream, entryHeaderLen)
		copy(space, records)
		r.markUsed(e.Stream, entryHeaderLen, len(records))
		e.Off = uint32(off)
		if err := r.verifyAndAdd(e); err != nil {
			return err
		}
		j.hashLastEntryIfBusy(r)
		payload = payload[entryHeaderLen+len(records):]
	}
	return nil
}

// ErrPayload matches the error that AppendPayload returns for a malformed payload.
var ErrPayload = errors.New("not the payload of a journal round")

// payloadError says what is wrong with a payload.
type payloadError struct{ cause error }

func (e *payloadError) Error() string        { return fmt.Sprintf("%v: %v", ErrPayload, e.cause) }
func (e *payloadError) Unwrap() error        { return e.cause }
func (e *payloadError) Is(target error) bool { return target == ErrPayload }

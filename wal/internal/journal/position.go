package journal

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// In a cluster a journal is a replicated log, and every data round ends with a position record, in a separate entry of
// the stream Replica. The record's sequence is the round's index in the log, and its leader_epoch is the epoch of the
// leader that appended the round. Key, producer, timestamp and flags are zero. Its value has 16 bytes:
//
//	 0        1         2    4            8               16
//	+--------+---------+----+------------+---------------+
//	|ver u8  |flags u8 |zero|prev_epoch  |commit         |
//	|        |         |u16 |u32         |u64            |
//	+--------+---------+----+------------+---------------+
//
// ver is 1, flags are those of RoundFlags. prev_epoch is the epoch of the round at the index before, 0 for the first of
// a log. commit is the index up to which the leader had committed when it sealed the round. A node that is not part of
// a cluster writes no position records.
const (
	positionVersion  = 1
	positionValueLen = 16
	positionLen      = format.RecordHeaderLen + positionValueLen
	// positionEntryLen is the space that the position's entry takes in a round.
	positionEntryLen = entryHeaderLen + positionLen
)

// replicaStream is the stream of the position records.
var replicaStream = format.StreamID{Kind: format.Replica}

// RoundFlags mark the special rounds of a replicated log.
type RoundFlags uint8

const (
	// OpeningRound marks the first round of a leader's epoch. Committing it also commits the rounds left by earlier
	// epochs.
	OpeningRound RoundFlags = 1 << iota
	// CatchupRound marks a round of already committed records that this node fetched in bulk. Its Commit is the commit
	// index of this node's own log, and uncommitted rounds after that index are discarded. If its index is 0, the round
	// is not part of the log. The last round of a catch-up carries the point that the catch-up reached, and the log
	// continues after it. Prev is always 0.
	CatchupRound
)

// LogPosition is a round's decoded position record.
type LogPosition struct {
	Point format.LogPoint
	// Prev is the epoch of the previous round in the log, or 0 for the first round.
	Prev format.Epoch
	// Commit is the leader's commit index when it sealed the round. CatchupRound gives it another meaning.
	Commit format.LogIndex
	Flags  RoundFlags
}

// Errors for position records that are malformed, misplaced, missing or unexpected.
var (
	errPositionMalformed = errors.New("the round's position in its log is malformed")
	errPositionNotLast   = errors.New("a round has one position in its log at most, as its last entry")
	ErrNoPosition        = errors.New("the round has no position in a replicated log: a standalone broker wrote it")
	ErrPosition          = errors.New("the round has a position in a replicated log: a cluster node wrote it, " +
		"and only a cluster node can open it")
)

// validate returns an error unless p is a position that a node may write.
func (p *LogPosition) validate() error {
	ok := (p.Point.Index == 0) == (p.Point.Epoch == 0)
	switch p.Flags {
	case CatchupRound:
		ok = ok && p.Prev == 0
	case 0, OpeningRound:
		ok = ok && p.Point.Index > 0 && p.Prev <= p.Point.Epoch && (p.Prev == 0) == (p.Point.Index == 1) && p.Commit < p.Point.Index
	default:
		ok = false
	}
	if !ok {
		return errPositionMalformed
	}
	return nil
}

// putPosition encodes the position record at the start of dst, which has positionLen bytes.
func putPosition(dst []byte, p *LogPosition) {
	var value [positionValueLen]byte
	value[0], value[1] = positionVersion, byte(p.Flags)
	binary.BigEndian.PutUint32(value[4:], uint32(p.Prev))
	binary.BigEndian.PutUint64(value[8:], uint64(p.Commit))
	format.PutRecord(dst, &format.Record{Sequence: format.Sequence(p.Point.Index), LeaderEpoch: p.Point.Epoch, Value: value[:]})
}

// decodePosition decodes the data of an entry of the stream Replica, whose record has been checked.
func decodePosition(b []byte) (p LogPosition, err error) {
	if len(b) != positionLen {
		return p, errPositionMalformed
	}
	var r format.Record
	if n := format.PeekRecord(b, &r); n != positionLen {
		return p, errPositionMalformed
	}
	switch v := r.Value; {
	case len(r.Key) > 0, r.Flags != 0, r.ProducerID != 0, r.ProducerSeq != 0, r.TimestampMs != 0, r.ReplFlags != 0,
		v[0] != positionVersion, v[2] != 0, v[3] != 0:
		return p, errPositionMalformed
	default:
		p = LogPosition{
			Point:  format.LogPoint{Epoch: r.LeaderEpoch, Index: format.LogIndex(r.Sequence)},
			Prev:   format.Epoch(binary.BigEndian.Uint32(v[4:])),
			Commit: format.LogIndex(binary.BigEndian.Uint64(v[8:])),
			Flags:  RoundFlags(v[1]),
		}
	}
	return p, p.validate()
}

// Position returns the round's place in its replicated log. ok is false for a round without one: a START round, and
// every round of a node that isn't part of a cluster.
func (r *Round) Position() (p LogPosition, ok bool) { return r.position, r.hasPosition }

// Log returns the round's point in its replicated log. ok is as for Position. A catch-up round may have index 0.
func (r *Round) Log() (p format.LogPoint, ok bool) { return r.position.Point, r.hasPosition }

// LogCommit returns the Commit of the round's position, or 0 if it has no position.
func (r *Round) LogCommit() format.LogIndex { return r.position.Commit }

// LogFlags returns the Flags of the round's position, or 0 if it has no position.
func (r *Round) LogFlags() RoundFlags { return r.position.Flags }

// LogPrev returns the Prev of the round's position, or 0 if it has no position.
func (r *Round) LogPrev() format.Epoch { return r.position.Prev }

// appendPosition appends the position record. The caller has validated p and made sure that buf has space.
func (r *Round) appendPosition(p *LogPosition) {
	space, off := r.spaceFor(replicaStream, entryHeaderLen)
	putPosition(space, p)
	r.markUsed(replicaStream, entryHeaderLen, positionLen)
	r.Entries = append(r.Entries, format.Entry{
		Stream: replicaStream, First: format.Sequence(p.Point.Index), Count: 1, Off: uint32(off), Len: positionLen,
	})
	r.position, r.hasPosition = *p, true
}

// loadPosition decodes the round's log position from its entry e.
func (r *Round) loadPosition(e *format.Entry) error {
	if e.Count != 1 {
		return errPositionNotLast
	}
	p, err := decodePosition(r.Data(e))
	if err != nil {
		return err
	}
	r.position, r.hasPosition = p, true
	return nil
}

// Stamp ends the gathering round with its position in the replicated log. The option Stamped must be set. Nothing more
// can be appended to the round, so Seal comes next. If no round is gathering, Stamp creates one that holds only the
// position.
//
// prev is the epoch of the previous round in the log, and commit is the known commit index. Stamp panics for an invalid
// position. It returns the sticky *FailedError or, only if no round was gathering, ErrJournalFull or ErrNoMemory.
func (j *Journal) Stamp(point format.LogPoint, prev format.Epoch, commit format.LogIndex, flags RoundFlags) error {
	if j.err != nil {
		return j.err
	}
	p := LogPosition{Point: point, Prev: prev, Commit: commit, Flags: flags}
	if err := p.validate(); err != nil || !j.opts.Stamped || (j.gatheringRound != nil && j.gatheringRound.hasPosition) {
		panic(fmt.Sprintf("wal: a round can't be stamped with %+v: %v", p, err))
	}
	if j.gatheringRound == nil {
		const size = RoundHeaderLen + positionEntryLen
		if err := j.admitRound(format.Replica, size); err != nil {
			return err
		}
		r := j.newRound(size)
		if r == nil {
			return format.ErrNoMemory
		}
		j.gatheringRound = r
	}
	j.gatheringRound.appendPosition(&p)
	return nil
}

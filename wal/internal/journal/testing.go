package journal

import (
	"fmt"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// TestRun holds the records of one entry for NewTestRound.
type TestRun struct {
	Stream format.StreamID
	// Records have consecutive sequences.
	Records []format.Record
}

// NewTestRound returns a sealed round with one reference, for testing code that consumes rounds. It takes its memory
// from pool, and panics if there is none.
func NewTestRound(pool *ring.Pool, epoch format.Epoch, number format.RoundNumber, runs ...TestRun) *Round {
	return newTestRound(pool, epoch, number, nil, runs)
}

// NewStampedTestRound is NewTestRound for a round of a replicated log. It panics for an invalid position.
func NewStampedTestRound(pool *ring.Pool, epoch format.Epoch, number format.RoundNumber, position LogPosition, runs ...TestRun) *Round {
	if err := position.validate(); err != nil {
		panic(fmt.Sprintf("wal: a test's position %+v: %v", position, err))
	}
	return newTestRound(pool, epoch, number, &position, runs)
}

func newTestRound(pool *ring.Pool, epoch format.Epoch, number format.RoundNumber, position *LogPosition, runs []TestRun) *Round {
	size := RoundHeaderLen + positionEntryLen
	for _, run := range runs {
		size += entryHeaderLen
		for i := range run.Records {
			size += format.RecordSize(len(run.Records[i].Key), len(run.Records[i].Value))
		}
	}
	r := (&roundPool{}).get()
	r.slab = pool.Get(format.BlockAlign(size))
	if r.slab == nil {
		panic("wal: the test's pool has no memory for the round")
	}
	r.buf = r.slab.Bytes()[:format.BlockAlign(size)]
	r.beginEncoding()
	for _, run := range runs {
		for i := range run.Records {
			r.append(run.Stream, &run.Records[i])
		}
	}
	if position != nil {
		r.appendPosition(position)
	}
	r.seal(RoundSeal{Number: number, Epoch: epoch, Flushed: number - 1, Committed: number - 1})
	return r
}

// The helpers below serve the tests of other packages. They are functions because methods would become public through
// package wal's aliases.

// PutTestRound encodes a round of one record into b and returns its checksum. position may be nil.
func PutTestRound(b []byte, seal RoundSeal, position *LogPosition, stream format.StreamID, rec *format.Record) uint64 {
	r := &Round{buf: b}
	r.beginEncoding()
	r.append(stream, rec)
	if position != nil {
		r.appendPosition(position)
	}
	r.seal(seal)
	return r.sum
}

// LocateRound returns where a round was written.
func LocateRound(r *Round) (path string, off, size int64) {
	return r.file.path, r.op.Off, int64(r.encodedBytes)
}

// Kill frees a journal's memory without writing anything, as if its process had died.
func Kill(j *Journal) { j.releaseMemory() }

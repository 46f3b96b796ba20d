package wal

import (
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// unknownEndOffset is the offset in the checkpoint of a partition whose scan stopped at damage. Recovery discards
// whatever follows an ordinary checkpoint, because the journal has it. Here the journal is lost, so every start scans
// the partition again until it is repaired. No segment is this long, so earlier releases quarantine the partition too.
const unknownEndOffset = 1<<32 - ring.BlockSize

// keepEndsUnknown sets the offset unknownEndOffset in the checkpoints of the scanned partitions that may have intact
// records after their damage.
func (o *recoverer) keepEndsUnknown() {
	results := map[*stream]scannedStream{}
	for _, c := range o.scannedStreams {
		results[c.st] = c
	}
	for _, st := range o.s.streamList {
		if _, rescanned := o.lowerBounds[st.id]; st.id.Kind != Messages || (!o.mustScanFiles && !rescanned) {
			continue
		}
		result, ok := results[st]
		if !ok { // the scan did not reach an earlier checkpoint
			result = scannedStream{st: st, next: st.nextSequenceToWrite, err: st.quarantineErr}
		}
		if result.err == nil || st.nextAddedSequence > result.next || st.sequenceAfterGap > 0 {
			// Only a sweep can write the partition's row.
			o.s.table.listsAllFiles = o.s.table.listsAllFiles && st.durableCheckpoint.Next > 0
			continue
		}
		c := st.sealedCheckpoint
		if later := st.staleBasesFrom(st.nextAddedSequence); c.Next == 0 && len(later) > 0 { // a file's first record is damaged
			c = format.Checkpoint{Base: slices.Min(later), Next: slices.Min(later) + 1}
		}
		if c.Next > 0 {
			c.Offset = unknownEndOffset
			st.sealedCheckpoint, st.durableCheckpoint = c, c
		}
	}
}

// emptiedAtDamage reports whether the operator has cut a partition's only file before its damaged first record. A
// checkpoint cannot name an empty file, so keepEndsUnknown has counted that record.
func (p *partitionRecovery) emptiedAtDamage(c *segmentScanner, err error) bool {
	return p.lowerBound.Offset == unknownEndOffset && len(p.bases) == 1 && c.next == p.lowerBound.Base && c.next+1 == p.lowerBound.Next &&
		(err == nil || errors.Is(err, format.ErrHeaderShort))
}

// incompleteWrite reports whether a scan failed only because the file ends inside its header or inside a record.
func incompleteWrite(err error) bool {
	return errors.Is(err, format.ErrShort) || errors.Is(err, format.ErrHeaderShort)
}

// staleBasesFrom returns the files, found at the start and not in use, that begin at or after a sequence.
func (st *stream) staleBasesFrom(first Sequence) []Sequence {
	return slices.DeleteFunc(slices.Clone(st.staleBases), func(base Sequence) bool { return base < first })
}

// needsScan reports whether the partition's end has to be found by reading its segments.
func (p *partitionRecovery) needsScan() bool {
	_, unknown := p.recovery.lowerBounds[p.st.id]
	return p.recovery.mustScanFiles || unknown
}

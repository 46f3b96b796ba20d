package sim

import (
	"encoding/binary"
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/shard/dedupsnap"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

const (
	snapshotCompared = "snapshot compared with the journals"
	removalCompared  = "removal compared with the journals"
)

// fileOrderCheck checks that a leader's files never get ahead of its journals. A leader acts on committed rounds before
// it has flushed them. But when it publishes a snapshot, or removes a segment or a topic, the worst power cut must keep
// the rounds that led to this, in every journal.
//
// The check learns of rounds from what the leader sends to its followers, and not from the engine's own accounting. It
// covers one term as leader.
type fileOrderCheck struct {
	h *host
	// lastSent and committed are the newest round and the commit index that the leader has sent.
	lastSent, committed roundVector
	// knownDurable has what the journals were last found to hold.
	knownDurable roundVector
	// appends and trims have the sequences that rounds have added to a stream or removed from it, oldest first.
	appends map[logStream][]sequenceRange
	trims   map[wal.StreamID][]sequenceRange
	// deletions has the prerequisites of each topic's deletion.
	deletions map[uint16]roundVector
}

// roundVector has a round's index for each log.
type roundVector []replica.Index

// logStream identifies a stream on a node, where each log has its own ledger.
type logStream struct {
	log int
	id  wal.StreamID
}

// sequenceRange is the sequences from first to before end, which one round has appended or trimmed.
type sequenceRange struct {
	first, end uint64
	// prerequisites are that round, and what the other logs had committed when it was sent.
	prerequisites roundVector
}

// prerequisitesOf returns those of the newest range that contains seq, or nil if there is none.
func prerequisitesOf(ranges []sequenceRange, seq uint64) roundVector {
	for _, r := range slices.Backward(ranges) {
		if r.first <= seq && seq < r.end {
			return r.prerequisites
		}
	}
	return nil
}

// sent notes an APPEND frame of the node. It borrows the payload, whose format package wal describes.
func (c *fileOrderCheck) sent(a *peerwire.Append, payload []byte) {
	if c.appends == nil {
		logs := c.h.w.logs
		c.lastSent, c.committed = make(roundVector, logs), make(roundVector, logs)
		c.knownDurable = make(roundVector, logs)
		c.appends, c.trims = map[logStream][]sequenceRange{}, map[wal.StreamID][]sequenceRange{}
		c.deletions = map[uint16]roundVector{}
	}
	c.committed[a.Log] = max(c.committed[a.Log], a.Commit)
	if a.Point.Index <= c.lastSent[a.Log] {
		return // a probe, or a round that was sent before
	}
	c.lastSent[a.Log] = a.Point.Index
	var prerequisites roundVector // a round of an earlier epoch has none: it is flushed before the node leads
	if a.Point.Epoch == a.Epoch {
		prerequisites = slices.Clone(c.committed)
		prerequisites[a.Log] = a.Point.Index
	}
	const entryHeaderLen = 24
	for be := binary.BigEndian; len(payload) > 0; {
		id := wal.StreamID{
			Kind: wal.StreamKind(payload[0]), Topic: be.Uint16(payload[2:]), Partition: be.Uint16(payload[4:]),
		}
		count, end, first := be.Uint32(payload[8:]), entryHeaderLen+be.Uint32(payload[12:]), be.Uint64(payload[16:])
		if id.Kind != wal.Replica {
			stream := logStream{int(a.Log), id}
			c.appends[stream] = append(c.appends[stream], sequenceRange{first, first + uint64(count), prerequisites})
		}
		if id.Kind == wal.Metadata {
			c.noteMutations(payload[entryHeaderLen:end], prerequisites)
		}
		payload = payload[end:]
	}
}

// noteMutations notes the trims and topic deletions among a round's metadata records.
func (c *fileOrderCheck) noteMutations(records []byte, prerequisites roundVector) {
	var r wal.Record
	for len(records) > 0 {
		records = records[wal.PeekRecord(records, &r):]
		mutation, _ := metadata.DecodeMutation(r.Value) // the followers report a malformed one
		switch m := mutation.(type) {
		case *metadata.TopicDeleted:
			c.deletions[m.Topic] = prerequisites
		case *metadata.TopicTrimmed:
			for _, part := range m.Parts {
				c.noteTrim(messageStream(m.Topic, part.Partition), part.First, prerequisites)
			}
		}
	}
}

// noteTrim attributes to a trim the sequences before end that no earlier trim covers, of this leader or another.
func (c *fileOrderCheck) noteTrim(id wal.StreamID, end uint64, prerequisites roundVector) {
	w := c.h.w
	if w.trimmedBefore == nil {
		w.trimmedBefore = map[wal.StreamID]uint64{}
	}
	if first := w.trimmedBefore[id]; first < end {
		c.trims[id] = append(c.trims[id], sequenceRange{first, end, prerequisites})
		w.trimmedBefore[id] = end
	}
}

func messageStream(topic, partition uint16) wal.StreamID {
	return wal.StreamID{Kind: wal.Messages, Topic: topic, Partition: partition}
}

// before is called for each disk operation, before it takes effect.
func (c *fileOrderCheck) before(op *ring.Op) {
	// A victim's journal may have lost rounds that were durable.
	if (op.Kind != ring.Rename && op.Kind != ring.Remove) || c.appends == nil || c.h.victim {
		return
	}
	switch target := path.Base(op.Path2); {
	case op.Kind == ring.Remove || inTrash(op.Path2):
		if path.Ext(op.Path) == ".mqs" && topicOfPath(op.Path) != 0 {
			c.checkSegmentRemoval(op.Path)
		}
	case strings.HasPrefix(target, ".deleted-"):
		c.require(c.deletions[topicOfPath(op.Path)], removalCompared, "removes", op.Path)
	case target == "cursor.mqc" || target == "dedup.mmdd" || strings.HasPrefix(target, "mmms-"):
		c.checkSnapshot(op.Path2, c.h.disk.ReadFile(op.Path))
	}
}

// checkSegmentRemoval requires the trim that covers a segment's last record.
func (c *fileOrderCheck) checkSegmentRemoval(file string) {
	var id wal.StreamID
	var last wal.Sequence
	salvageSegment(c.h.disk.ReadFile(file), func(stream wal.StreamID, r *wal.Record, _ int) {
		id, last = stream, r.Last()
	})
	c.require(prerequisitesOf(c.trims[id], uint64(last)), removalCompared, "removes", file)
}

// checkSnapshot requires the newest records that a snapshot reflects.
func (c *fileOrderCheck) checkSnapshot(file string, content []byte) {
	log := c.logOf(file)
	reflects := func(id wal.StreamID, seq uint64) {
		c.require(prerequisitesOf(c.appends[logStream{log, id}], seq), snapshotCompared, "publishes", file)
	}
	err := inspect.Bytes(file, content, func(f inspect.Finding) error {
		snapshot, ok := f.(*inspect.SnapshotFound)
		switch {
		case !ok:
		case snapshot.Kind == wal.SnapshotMetadata:
			reflects(wal.StreamID{Kind: wal.Metadata}, snapshot.Position)
		case snapshot.Kind == wal.SnapshotCursors:
			reflects(wal.StreamID{Kind: wal.Ledger}, snapshot.Position)
		default:
			return dedupsnap.Decode(snapshot.Data, func(w *dedupsnap.Window) error {
				newest := w.Runs[len(w.Runs)-1]
				reflects(messageStream(w.Topic, w.Partition), newest.Sequence+newest.Count-1)
				return nil
			})
		}
		return nil
	})
	if err != nil {
		c.h.w.fail("node %d publishes %s, which cannot be read: %v", c.h.id, file, err)
	}
}

// logOf returns the log of the shard that a file belongs to.
func (c *fileOrderCheck) logOf(file string) int {
	for log := 1; log < c.h.w.logs; log++ {
		if strings.HasPrefix(file, shardDir(log)+"/") {
			return log
		}
	}
	return 0
}

// require fails the run unless the given rounds are durable. situation is counted, and verb describes the change.
func (c *fileOrderCheck) require(rounds roundVector, situation, verb, file string) {
	if rounds == nil {
		return // the cause lies before this term
	}
	h := c.h
	h.w.count(situation)
	for log, index := range rounds {
		if index <= c.knownDurable[log] || !c.mayLackRounds(log) {
			continue
		}
		c.knownDurable[log] = replica.Index(h.w.disks.newestRound(h, log))
		if index > c.knownDurable[log] {
			which := "its own"
			if log != c.logOf(file) {
				which = "another shard's"
			}
			h.w.fail("node %d %s %s ahead of %s journal: it follows round %d of log %d, but only %d is durable",
				h.id, verb, file, which, index, log, c.knownDurable[log])
		}
	}
}

// mayLackRounds reports whether a write to a journal is in flight or has failed. Otherwise no round can be waiting, and
// the journal need not be read.
func (c *fileOrderCheck) mayLackRounds(log int) bool {
	prefix := path.Join(journalDir(log), "journal-")
	return c.h.disk.HasUnflushedSectors(func(p string) bool { return strings.HasPrefix(p, prefix) })
}

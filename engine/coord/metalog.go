package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// metaLog proposes mutations to the metadata log, applies the committed ones and writes snapshots. It is the only
// component that changes the metadata, and it keeps the topic registry up to date with those changes.
type metaLog struct {
	noteProgress func() // see loopPauser.noteProgress

	opts       *Options
	nodeStatus *nodeStatus
	meta       *metadata.State
	journals   port.Log
	store      port.Store
	topics     *port.RegistryHolder

	lastProposalID   uint64
	pending          []proposal // in log order
	journalsNeedWake bool       // the journals have not been woken for the last proposal
	readOnlyReason   string     // why the log refused the last proposal, or ""
	encodeBuffer     []byte     // reused for each mutation
	// recordsSinceSnapshot and bytesSinceSnapshot measure the log after its last snapshot.
	recordsSinceSnapshot int
	bytesSinceSnapshot   int64
	// deletionSerials has, by topic id, the serial number (see package serial) of the id's last deletion. A connection
	// with a lower serial number may still use the id for the deleted topic. startSerial was taken when the coordinator
	// was created, and stands in for all earlier deletions.
	deletionSerials map[uint16]uint64
	startSerial     uint64
}

// proposal is a mutation that was handed to the log and has not committed yet.
type proposal struct {
	id   uint64
	done func(error)
}

// propose appends a mutation to the log. done is called once, later: with nil when the mutation has been applied, or
// with the reason why it never will be. If propose returns an error, which wraps a response code, done is not called.
func (l *metaLog) propose(m metadata.Mutation, done func(error)) error {
	if err := l.checkCanPropose(m); err != nil {
		return err
	}
	l.encodeBuffer = metadata.AppendMutation(l.encodeBuffer[:0], m)
	l.journalsNeedWake = true
	if err := l.journals.ProposeMetadata(l.lastProposalID+1, l.encodeBuffer); err != nil {
		if l.readOnlyReason == "" {
			l.opts.Logger.Error("the metadata log refused a write", logevent.MetadataWriteRefused.Attr(),
				"mutation", m.Type(), "err", err)
		}
		l.readOnlyReason = err.Error()
		return fmt.Errorf("the metadata log is temporarily read-only: %w", protocol.CodeMetadataReadOnly)
	}
	l.readOnlyReason = ""
	l.lastProposalID++
	l.pending = append(l.pending, proposal{l.lastProposalID, done})
	return nil
}

// checkCanPropose returns why a mutation may not be proposed, or nil. The write fence does not block mutations that
// record a new leader or change the fence itself. No freeze blocks the mutation that opens the levelBarrier.
func (l *metaLog) checkCanPropose(m metadata.Mutation) error {
	passesFence := m.Type() == metadata.TypeLeaderChanged || m.Type() == metadata.TypeWriteFence
	opensBarrier := m.Type() == metadata.TypeFeatureLevel && l.meta.FeatureLevel() < uint16(feature.Oldest)
	exempt := opensBarrier || (passesFence && l.nodeStatus.frozenReason == waits.FencedText)
	if exempt && l.nodeStatus.logFailure == "" {
		return l.nodeStatus.checkReadable()
	}
	return l.nodeStatus.checkWritable()
}

// wakeJournals wakes the journals if a mutation was proposed since they were last woken.
func (l *metaLog) wakeJournals() {
	if l.journalsNeedWake {
		l.journalsNeedWake = false
		l.journals.Flush()
	}
}

// failPending ends every proposal with err, which is not nil.
func (l *metaLog) failPending(err error) {
	pending := l.pending
	l.pending = nil
	for _, p := range pending {
		p.done(err)
	}
}

// applyCommitted applies, on the leader, the metadata records in entry e of a committed round. It calls the callback of
// each proposal that they complete.
func (l *metaLog) applyCommitted(r *wal.Round, e *wal.Entry) error {
	data := r.Data(e)
	var rec wal.Record
	for range e.Count {
		l.noteProgress()
		data = data[wal.PeekRecord(data, &rec):]
		if l.nodeStatus.quarantineReason != "" {
			return nil
		}
		if err := l.applyRecord(&rec); err != nil {
			return err
		}
		if p := l.pending; len(p) > 0 && p[0].id == rec.ProducerSeq {
			done := p[0].done
			p[0] = proposal{}
			l.pending = p[1:]
			done(nil)
		}
	}
	l.snapshotIfDue()
	return nil
}

// applyRecord applies one committed record.
func (l *metaLog) applyRecord(rec *wal.Record) error {
	m, err := metadata.DecodeMutation(rec.Value)
	if err != nil {
		return fmt.Errorf("metadata record %d: %w", rec.Sequence, err)
	}
	if err := l.meta.Apply(uint64(rec.Sequence), uint32(rec.LeaderEpoch), m); err != nil {
		return err
	}
	l.recordsSinceSnapshot++
	l.bytesSinceSnapshot += int64(wal.RecordSize(len(rec.Key), len(rec.Value)))
	l.updateRegistry(m)
	return nil
}

// updateRegistry updates the registry after a mutation.
func (l *metaLog) updateRegistry(m metadata.Mutation) {
	switch m := m.(type) {
	case *metadata.TopicCreated:
		l.topics.Update(l.meta, m.Topic)
	case *metadata.TopicChanged:
		l.topics.Update(l.meta, m.Topic)
	case *metadata.TopicGrown:
		l.topics.Update(l.meta, m.Topic)
	case *metadata.TopicDeleted:
		l.deletionSerials[m.Topic] = serial.Next()
		l.topics.Update(l.meta, m.Topic)
	case *metadata.RouteChanged:
		var share uint16
		if deleted, ok := m.Share.(*metadata.TopicDeleted); ok {
			share = deleted.Topic
			l.deletionSerials[share] = serial.Next()
		} else if t := l.meta.TopicByName(m.Route.Topic); t != nil {
			share = t.ID
		}
		l.topics.UpdateRoute(l.meta, share)
	case *metadata.KafkaHomeChanged:
		l.topics.UpdateKafkaHome(l.meta)
	case *metadata.FeatureLevel:
		l.topics.Load(l.meta)
	}
}

// lastDeletionSerial returns the serial number of a topic id's last deletion, or startSerial if this coordinator has
// seen none.
func (l *metaLog) lastDeletionSerial(id uint16) uint64 {
	return max(l.deletionSerials[id], l.startSerial)
}

func (l *metaLog) snapshotIfDue() {
	if l.nodeStatus.journalResyncing[0] || (l.recordsSinceSnapshot < l.opts.MetadataSnapshotRecords &&
		l.bytesSinceSnapshot < l.opts.MetadataSnapshotBytes) {
		return
	}
	l.recordsSinceSnapshot, l.bytesSinceSnapshot = 0, 0
	l.store.SaveSnapshot(0, wal.SnapshotMetadata, l.meta.MutationID(), l.meta.AppendSnapshot(nil))
}

// loadSnapshot replaces the metadata with a snapshot.
func (l *metaLog) loadSnapshot(position uint64, snapshot []byte) error {
	s, err := metadata.DecodeSnapshot(snapshot)
	if err != nil {
		return err
	}
	if s.MutationID() != position {
		return fmt.Errorf("metadata snapshot at mutation %d says that it is at %d: %w",
			position, s.MutationID(), metadata.ErrMalformed)
	}
	*l.meta = *s // in place, because the other components hold the pointer
	l.recordsSinceSnapshot, l.bytesSinceSnapshot = 0, 0
	return nil
}

package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// metaLog proposes mutations to the metadata log, applies the committed ones and writes snapshots. It is the only part
// that changes meta, and it keeps the registry of topics in step with it.
type metaLog struct {
	opts   *Options
	status *status
	meta   *metadata.State
	log    Log
	store  Store
	topics *port.Topics

	lastID    uint64
	pending   []proposal // in log order
	unflushed bool       // the journals have not been woken for the last proposal
	readOnly  string     // why the log refused the last proposal, or ""
	value     []byte     // scratch
	// records and bytes measure the log after its last snapshot.
	records int
	bytes   int64
	// deletedAt orders each topic id's last deletion among the connections. startedAt stands in for earlier deletions.
	deletedAt map[uint16]uint64
	startedAt uint64
}

// proposal is a mutation that was handed to the log and has not committed yet.
type proposal struct {
	id   uint64
	done func(error)
}

// propose appends a mutation to the log. done is called once, later: with nil when the mutation has been applied, or
// with the reason why it never will be. If propose returns an error, which wraps a response code, done is not called.
func (l *metaLog) propose(m metadata.Mutation, done func(error)) error {
	if err := l.admit(m); err != nil {
		return err
	}
	l.value = metadata.AppendMutation(l.value[:0], m)
	l.unflushed = true
	if err := l.log.ProposeMetadata(l.lastID+1, l.value); err != nil {
		if l.readOnly == "" {
			l.opts.Logger.Error("the metadata log refused a write", logevent.MetadataWriteRefused.Attr(),
				"mutation", m.Type(), "err", err)
		}
		l.readOnly = err.Error()
		return fmt.Errorf("the metadata log is temporarily read-only: %w", protocol.CodeMetadataReadOnly)
	}
	l.readOnly = ""
	l.lastID++
	l.pending = append(l.pending, proposal{l.lastID, done})
	return nil
}

// admit is status.writable, except that the write fence lets through mutations that start an epoch or lift the fence.
func (l *metaLog) admit(m metadata.Mutation) error {
	exempt := m.Type() == metadata.TypeLeaderChanged || m.Type() == metadata.TypeWriteFence
	if exempt && l.status.frozen == FencedText && l.status.logFailed == "" {
		return l.status.readable()
	}
	return l.status.writable()
}

// flush wakes the journals for what was proposed.
func (l *metaLog) flush() {
	if l.unflushed {
		l.unflushed = false
		l.log.Flush()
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

// commit applies an entry of committed records on the leader and completes their proposals.
func (l *metaLog) commit(r *wal.Round, e *wal.Entry) error {
	data := r.Data(e)
	var rec wal.Record
	for range e.Count {
		data = data[wal.PeekRecord(data, &rec):]
		if l.status.quarantined != "" {
			return nil
		}
		if err := l.apply(&rec); err != nil {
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

// apply applies one committed record.
func (l *metaLog) apply(rec *wal.Record) error {
	m, err := metadata.DecodeMutation(rec.Value)
	if err != nil {
		return fmt.Errorf("metadata record %d: %w", rec.Sequence, err)
	}
	if err := l.meta.Apply(uint64(rec.Sequence), uint32(rec.LeaderEpoch), m); err != nil {
		return err
	}
	l.records++
	l.bytes += int64(wal.RecordSize(len(rec.Key), len(rec.Value)))
	l.publish(m)
	return nil
}

// publish updates the registry after a mutation.
func (l *metaLog) publish(m metadata.Mutation) {
	switch m := m.(type) {
	case *metadata.TopicCreated:
		l.topics.Update(l.meta, m.Topic)
	case *metadata.TopicChanged:
		l.topics.Update(l.meta, m.Topic)
	case *metadata.TopicGrown:
		l.topics.Update(l.meta, m.Topic)
	case *metadata.TopicDeleted:
		l.deletedAt[m.Topic] = serial.Next()
		l.topics.Update(l.meta, m.Topic)
	case *metadata.RouteChanged:
		var share uint16
		if deleted, ok := m.Share.(*metadata.TopicDeleted); ok {
			share = deleted.Topic
			l.deletedAt[share] = serial.Next()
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

// freedAt returns the serial number at which a topic id was last freed.
func (l *metaLog) freedAt(id uint16) uint64 { return max(l.deletedAt[id], l.startedAt) }

func (l *metaLog) snapshotIfDue() {
	if l.status.silenced[0] || l.records < l.opts.MetadataSnapshotRecords && l.bytes < l.opts.MetadataSnapshotBytes {
		return
	}
	l.records, l.bytes = 0, 0
	l.store.SaveSnapshot(0, wal.SnapshotMetadata, l.meta.MutationID(), l.meta.AppendSnapshot(nil))
}

// restore replaces the metadata with a snapshot.
func (l *metaLog) restore(position uint64, snapshot []byte) error {
	s, err := metadata.DecodeSnapshot(snapshot)
	if err != nil {
		return err
	}
	if s.MutationID() != position {
		return fmt.Errorf("metadata snapshot at mutation %d says that it is at %d: %w",
			position, s.MutationID(), metadata.ErrMalformed)
	}
	*l.meta = *s // in place, because the other parts hold the pointer
	l.records, l.bytes = 0, 0
	return nil
}

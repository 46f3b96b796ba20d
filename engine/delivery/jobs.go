package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// jobsHost gives a jobs.Manager access to its loop. It implements jobs.Clock, jobs.Node, jobs.Partitions and
// jobs.Readers.
type jobsHost struct{ loop *Loop }

func newJobsManager(d *Loop) *jobs.Manager {
	host := jobsHost{d}
	return jobs.New(jobs.Config{
		MaxIDs: d.service.cfg.MaxDedupIDs, Logger: d.log,
		Topics: d.topics, Ledger: &d.tableWriter, Responder: &d.responder, Finder: d.messageFinder,
		Clock: host, Node: host, Partitions: host, Readers: host,
		OnPublished: d.deliveryLatencyMeter.onPublished,
	})
}

func (h jobsHost) WallMs() uint64 { return h.loop.wallMs }

func (h jobsHost) AgeReferenceMs(limitMs uint64) uint64 {
	return h.loop.service.cfg.Clock.AgeReferenceMs(h.loop.wallMs, limitMs)
}

func (h jobsHost) LeaseHasEnded() bool { return h.loop.service.cfg.Replica.leaseHasEnded() }

func (h jobsHost) ReadRefusal(err error) *port.Refusal {
	return port.NewRefusal(searchRefusal(err, h.loop.service.cfg.Replica))
}

func (h jobsHost) Resolve(c port.Client, topic uint32, incarnation uint64, id uint16) (*logread.Partition, *port.Refusal) {
	p, refusal := h.loop.readablePartition(c, topic, incarnation, id, protocol.NodeLeading)
	if refusal != nil {
		return nil, refusal
	}
	return &p.Partition, nil
}

func (h jobsHost) Get(topic, id uint16) *logread.Partition {
	if p := h.loop.parts.get(topic, id); p != nil {
		return &p.Partition
	}
	return nil
}

func (h jobsHost) Incarnation(topic uint16) uint64 {
	return h.loop.host.JournalIncarnation(h.loop.journal, topic)
}

func (h jobsHost) IsQuarantined(p *logread.Partition) bool {
	return h.loop.parts.get(p.Stream.Topic, p.Stream.Partition).quarantined
}

func (h jobsHost) CheckCancel(p *logread.Partition, seq ledger.Sequence, m *logread.StoredMessage) *port.Refusal {
	return checkCancel(h.readersOf(p), seq, m, h.loop.wallMs)
}

func (h jobsHost) SkipIfWaiting(p *logread.Partition, seq ledger.Sequence) {
	for _, rd := range h.readersOf(p) {
		rd.skipCancelledIfWaiting(seq)
	}
}

func (h jobsHost) Wake(p *logread.Partition) {
	for _, rd := range h.readersOf(p) {
		h.loop.wakeReader(rd)
	}
}

func (h jobsHost) readersOf(p *logread.Partition) []*groupReader {
	if p.IsTopicDeleted() {
		return nil
	}
	return h.loop.parts.get(p.Stream.Topic, p.Stream.Partition).readers
}

// JobStats sums up the ids and cancellations of all journals.
func (s *Service) JobStats() (sum jobs.Stats) {
	for _, d := range s.loops {
		d.jobs.AddStats(&sum)
	}
	return sum
}

// DedupIDCount returns how many message ids of a topic all journals hold.
func (s *Service) DedupIDCount(topic uint16) (count uint64) {
	if t, ok := s.cfg.Topics.Topic(topic); ok {
		for _, d := range s.loops {
			count += uint64(d.jobs.IDCount(&t))
		}
	}
	return count
}

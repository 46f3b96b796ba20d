package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchSession is an incremental fetch session (KIP-227): the partitions that a consumer reads, what it last asked of
// each, and what it was last told. Its requests and responses then carry only the changes.
//
// Topics are kept as the client names them, so each read resolves and authorizes them like any other Fetch. A session
// belongs to the one request that has taken it from the sessionCache.
type fetchSession struct {
	partitions []*sessionPartition
	byName     map[partitionName]*sessionPartition
	lastTurn   uint64
	// largest is the most partitions that it has had. Its memory does not shrink.
	largest int
}

// partitionName is how a request names a partition.
type partitionName struct {
	topic topicRef
	index int32
}

// sessionPartition is one partition of a fetchSession.
type sessionPartition struct {
	topic    topicRef
	asked    fetchPosition
	reported logOffsets
	// turn orders the reads. A partition that returns records goes to the back, so that none starves.
	turn uint64
	// watch is set if the consumer has all of the partition and knows its offsets. That holds while it stays armed.
	watch *watch
	// planned is set while the partition is part of the current request.
	planned, forgotten bool
}

// unreported differs from the offsets of every response without an error.
var unreported = logOffsets{-1, -1, -1}

// update adds, changes and then removes the partitions that a request names.
func (s *fetchSession) update(req *kmsg.FetchRequest) {
	if s.byName == nil {
		s.byName = map[partitionName]*sessionPartition{}
	}
	for _, t := range req.Topics {
		for i := range t.Partitions {
			s.put(topicRef{t.Topic, t.TopicID}, positionOf(&t.Partitions[i]))
		}
	}
	if isFullFetch(req) {
		return
	}
	for _, t := range req.ForgottenTopics {
		for _, index := range t.Partitions {
			name := partitionName{topicRef{t.Topic, t.TopicID}, index}
			if p := s.byName[name]; p != nil {
				p.forgotten = true
				delete(s.byName, name)
			}
		}
	}
	if len(s.partitions) > len(s.byName) {
		s.partitions = slices.DeleteFunc(s.partitions, func(p *sessionPartition) bool { return p.forgotten })
	}
}

func (s *fetchSession) put(topic topicRef, asked fetchPosition) {
	name := partitionName{topic, asked.partition}
	p := s.byName[name]
	if p == nil {
		p = &sessionPartition{topic: topic, reported: unreported}
		s.moveToBack(p)
		s.byName[name], s.partitions = p, append(s.partitions, p)
		s.largest = max(s.largest, len(s.partitions))
	}
	p.asked, p.watch = asked, nil
}

func (s *fetchSession) moveToBack(p *sessionPartition) {
	s.lastTurn++
	p.turn = s.lastTurn
}

// dropWatches makes every partition due.
func (s *fetchSession) dropWatches() {
	for _, p := range s.partitions {
		p.watch = nil
	}
}

// takeDue returns, by turn, the partitions that may have changed and are not planned yet. It marks them as planned.
func (s *fetchSession) takeDue() (due []*sessionPartition) {
	for _, p := range s.partitions {
		if !p.planned && (p.watch == nil || !p.watch.armed.Load()) {
			p.planned, p.watch = true, nil
			due = append(due, p)
		}
	}
	slices.SortFunc(due, func(a, b *sessionPartition) int { return cmp.Compare(a.turn, b.turn) })
	return due
}

// settle records the outcome for a planned partition, and reports whether the response must include it.
func (s *fetchSession) settle(p *sessionPartition, out *kmsg.FetchResponseTopicPartition, hasRecords bool) bool {
	before := p.reported
	p.planned, p.reported = false, offsetsIn(out)
	if out.ErrorCode != 0 {
		p.reported = unreported // so that the consumer also learns when the error ends
	}
	if hasRecords {
		s.moveToBack(p)
	}
	redirected := out.PreferredReadReplica >= 0 || out.DivergingEpoch.EndOffset >= 0
	return hasRecords || redirected || p.reported != before || p.reported == unreported
}

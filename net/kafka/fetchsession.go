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
	partitions    []*sessionPartition
	byName        map[partitionName]*sessionPartition
	lastReadOrder uint64
	// peakPartitions is the most partitions that it has had. Its memory does not shrink.
	peakPartitions int
}

// partitionName is how a request names a partition.
type partitionName struct {
	topic topicRef
	index int32
}

// sessionPartition is one partition of a fetchSession.
type sessionPartition struct {
	topic     topicRef
	requested fetchPosition
	reported  logOffsets
	// readOrder orders the reads. A partition that returns records goes to the back, so that none starves.
	readOrder uint64
	// watch is set if the consumer has all of the partition and knows its offsets. That holds while it stays armed.
	watch *watch
	// planned is set while the partition is part of the current request.
	planned, forgotten bool
}

// unreportedOffsets differs from the offsets of every response without an error.
var unreportedOffsets = logOffsets{-1, -1, -1}

// update adds, changes and then removes the partitions that a request names.
func (s *fetchSession) update(req *kmsg.FetchRequest) {
	if s.byName == nil {
		s.byName = map[partitionName]*sessionPartition{}
	}
	for _, t := range req.Topics {
		for i := range t.Partitions {
			s.setPosition(topicRef{t.Topic, t.TopicID}, positionOf(&t.Partitions[i]))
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

func (s *fetchSession) setPosition(topic topicRef, asked fetchPosition) {
	name := partitionName{topic, asked.partition}
	p := s.byName[name]
	if p == nil {
		p = &sessionPartition{topic: topic, reported: unreportedOffsets}
		s.moveToBack(p)
		s.byName[name], s.partitions = p, append(s.partitions, p)
		s.peakPartitions = max(s.peakPartitions, len(s.partitions))
	}
	p.requested, p.watch = asked, nil
}

func (s *fetchSession) moveToBack(p *sessionPartition) {
	s.lastReadOrder++
	p.readOrder = s.lastReadOrder
}

// dropWatches makes the next plan include every partition.
func (s *fetchSession) dropWatches() {
	for _, p := range s.partitions {
		p.watch = nil
	}
}

// takeDue returns, in read order, the unplanned partitions that may have changed, and marks them as planned.
func (s *fetchSession) takeDue() (due []*sessionPartition) {
	for _, p := range s.partitions {
		if !p.planned && (p.watch == nil || !p.watch.armed.Load()) {
			p.planned, p.watch = true, nil
			due = append(due, p)
		}
	}
	slices.SortFunc(due, func(a, b *sessionPartition) int { return cmp.Compare(a.readOrder, b.readOrder) })
	return due
}

// recordOutcome records the outcome for a planned partition, and reports whether the response must include it.
func (s *fetchSession) recordOutcome(p *sessionPartition, out *kmsg.FetchResponseTopicPartition, hasRecords bool) bool {
	before := p.reported
	p.planned, p.reported = false, offsetsIn(out)
	if out.ErrorCode != 0 {
		p.reported = unreportedOffsets // so that the consumer also learns when the error ends
	}
	if hasRecords {
		s.moveToBack(p)
	}
	redirected := out.PreferredReadReplica >= 0 || out.DivergingEpoch.EndOffset >= 0
	return hasRecords || redirected || p.reported != before || p.reported == unreportedOffsets
}

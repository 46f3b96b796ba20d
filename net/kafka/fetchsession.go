package kafka

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchSession is an incremental fetch session (KIP-227). It remembers the partitions that a consumer reads, the
// consumer's position in each, and the log offsets that were last reported to it. Requests and responses then carry
// only the changes.
//
// The session stores topics by the name or id that the client sent, so each read looks them up and authorizes them like
// any other Fetch. Only the request that has taken a session from the sessionCache may use it.
type fetchSession struct {
	partitions     []*sessionPartition
	byRequestedKey map[requestedPartitionKey]*sessionPartition
	lastReadOrder  uint64
	// peakPartitions is the most partitions that the session has had. The session takes cache slots for this peak,
	// because the session's memory does not shrink.
	peakPartitions int
}

// requestedPartitionKey is how a request names a partition.
type requestedPartitionKey struct {
	topic topicRef
	index int32
}

// sessionPartition is one partition of a fetchSession.
type sessionPartition struct {
	topic           topicRef
	fetchParams     partitionFetchParams
	reportedOffsets logOffsets
	// readOrder orders the reads. A partition that returns records goes to the back, so that none starves.
	readOrder uint64
	// watch is set if the consumer has read the whole partition and knows its log offsets. Until the watch fires, there
	// is nothing new to report.
	watch *partitionWatch
	// inCurrentRequest is set while the current request reads the partition. removedByClient is set once a request has
	// listed the partition in ForgottenTopics.
	inCurrentRequest, removedByClient bool
}

// unreportedOffsets is the value of sessionPartition.reportedOffsets that forces a partition into the next response. No
// successful result has these offsets.
var unreportedOffsets = logOffsets{-1, -1, -1}

// update adds, changes and then removes the partitions that a request names.
func (s *fetchSession) update(req *kmsg.FetchRequest) {
	if s.byRequestedKey == nil {
		s.byRequestedKey = map[requestedPartitionKey]*sessionPartition{}
	}
	for _, t := range req.Topics {
		for i := range t.Partitions {
			s.setPosition(topicRef{t.Topic, t.TopicID}, fetchParamsOf(&t.Partitions[i]))
		}
	}
	if isFullFetch(req) {
		return
	}
	for _, t := range req.ForgottenTopics {
		for _, index := range t.Partitions {
			name := requestedPartitionKey{topicRef{t.Topic, t.TopicID}, index}
			if p := s.byRequestedKey[name]; p != nil {
				p.removedByClient = true
				delete(s.byRequestedKey, name)
			}
		}
	}
	if len(s.partitions) > len(s.byRequestedKey) {
		s.partitions = slices.DeleteFunc(s.partitions, func(p *sessionPartition) bool { return p.removedByClient })
	}
}

func (s *fetchSession) setPosition(topic topicRef, asked partitionFetchParams) {
	name := requestedPartitionKey{topic, asked.partition}
	p := s.byRequestedKey[name]
	if p == nil {
		p = &sessionPartition{topic: topic, reportedOffsets: unreportedOffsets}
		s.moveToBack(p)
		s.byRequestedKey[name], s.partitions = p, append(s.partitions, p)
		s.peakPartitions = max(s.peakPartitions, len(s.partitions))
	}
	p.fetchParams, p.watch = asked, nil
}

func (s *fetchSession) moveToBack(p *sessionPartition) {
	s.lastReadOrder++
	p.readOrder = s.lastReadOrder
}

// dropWatches forgets the partitions' watches, so that the next request checks every partition.
func (s *fetchSession) dropWatches() {
	for _, p := range s.partitions {
		p.watch = nil
	}
}

// takeChangedPartitions returns, in read order, the partitions that may have changed and are not yet part of the
// current request. It marks them as part of the current request.
func (s *fetchSession) takeChangedPartitions() (due []*sessionPartition) {
	for _, p := range s.partitions {
		if !p.inCurrentRequest && (p.watch == nil || !p.watch.armed.Load()) {
			p.inCurrentRequest, p.watch = true, nil
			due = append(due, p)
		}
	}
	slices.SortFunc(due, func(a, b *sessionPartition) int { return cmp.Compare(a.readOrder, b.readOrder) })
	return due
}

// recordOutcome records the outcome for a partition of the current request, and reports whether the response must
// include it.
func (s *fetchSession) recordOutcome(p *sessionPartition, out *kmsg.FetchResponseTopicPartition, hasRecords bool) bool {
	before := p.reportedOffsets
	p.inCurrentRequest, p.reportedOffsets = false, offsetsIn(out)
	if out.ErrorCode != 0 {
		p.reportedOffsets = unreportedOffsets // so that the consumer also learns when the error ends
	}
	if hasRecords {
		s.moveToBack(p)
	}
	redirected := out.PreferredReadReplica >= 0 || out.DivergingEpoch.EndOffset >= 0
	return hasRecords || redirected || p.reportedOffsets != before || p.reportedOffsets == unreportedOffsets
}

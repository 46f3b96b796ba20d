package kafka

import (
	"slices"
	"unique"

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
	topic unique.Handle[topicRef]
	index int32
}

// sessionPartition is one partition of a fetchSession.
type sessionPartition struct {
	topic           unique.Handle[topicRef]
	fetchParams     partitionFetchParams
	reportedOffsets logOffsets
	// readOrder orders the reads. A partition that returns records goes to the back, so that none starves.
	readOrder uint64
	// watch is set if the consumer has read the whole partition. Until the watch ends, it has the partition's offsets.
	watch *partitionWatch
	// result is set while the partition is active in the current request; see fetchPlan.
	result *kmsg.FetchResponseTopicPartition
}

// forgottenReadOrder marks a partition that a request has listed in ForgottenTopics. Other read orders begin at 1.
const forgottenReadOrder = 0

// initResult sets out to the result of a partition that has not been read.
func (p *sessionPartition) initResult(out *kmsg.FetchResponseTopicPartition) {
	*out = kmsg.FetchResponseTopicPartition{}
	out.Default()
	out.Partition, out.HighWatermark = p.fetchParams.partition, -1
}

// releaseResult ends p's time as an active partition, if it is one. Its result must not be used again.
func (p *sessionPartition) releaseResult() {
	if p.result != nil {
		resultPool.Put(p.result)
		p.result = nil
	}
}

// unreportedOffsets is the value of sessionPartition.reportedOffsets that forces a partition into the next response. No
// successful result has these offsets.
var unreportedOffsets = logOffsets{-1, -1, -1}

// newTemporarySession returns a session for one request, which must repeat no partition. It cannot be updated.
func newTemporarySession(req *kmsg.FetchRequest) *fetchSession {
	all := make([]sessionPartition, countPartitions(req))
	s := &fetchSession{partitions: make([]*sessionPartition, 0, len(all))}
	for _, t := range req.Topics {
		topic := unique.Make(topicRef{t.Topic, t.TopicID})
		for i := range t.Partitions {
			p := &all[len(s.partitions)]
			p.topic, p.fetchParams, p.reportedOffsets = topic, fetchParamsOf(&t.Partitions[i]), unreportedOffsets
			s.moveToBack(p)
			s.partitions = append(s.partitions, p)
		}
	}
	return s
}

// update adds, changes and then removes the partitions that a request names.
func (s *fetchSession) update(req *kmsg.FetchRequest) {
	if s.byRequestedKey == nil {
		s.byRequestedKey = map[requestedPartitionKey]*sessionPartition{}
	}
	for _, t := range req.Topics {
		topic := unique.Make(topicRef{t.Topic, t.TopicID})
		for i := range t.Partitions {
			s.setPosition(topic, fetchParamsOf(&t.Partitions[i]))
		}
	}
	if isFullFetch(req) {
		return
	}
	for _, t := range req.ForgottenTopics {
		topic := unique.Make(topicRef{t.Topic, t.TopicID})
		for _, index := range t.Partitions {
			name := requestedPartitionKey{topic, index}
			if p := s.byRequestedKey[name]; p != nil {
				p.readOrder = forgottenReadOrder
				delete(s.byRequestedKey, name)
			}
		}
	}
	if len(s.partitions) > len(s.byRequestedKey) {
		s.partitions = slices.DeleteFunc(s.partitions, func(p *sessionPartition) bool {
			return p.readOrder == forgottenReadOrder
		})
	}
}

func (s *fetchSession) setPosition(topic unique.Handle[topicRef], asked partitionFetchParams) {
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

// unwatchedPartitions returns, in read order, the partitions that are not active and have no armed watch.
func (s *fetchSession) unwatchedPartitions() (due []*sessionPartition) {
	for _, p := range s.partitions {
		if p.result == nil && !p.watch.isArmed() {
			due = append(due, p)
		}
	}
	slices.SortFunc(due, byReadOrder)
	return due
}

// recordOutcome records the outcome for a partition of the current request, and reports whether the response must
// include it.
func (s *fetchSession) recordOutcome(p *sessionPartition, out *kmsg.FetchResponseTopicPartition, hasRecords bool) bool {
	before := p.reportedOffsets
	p.releaseResult()
	p.reportedOffsets = offsetsIn(out)
	if out.ErrorCode != 0 {
		p.reportedOffsets = unreportedOffsets // so that the consumer also learns when the error ends
	}
	if hasRecords {
		s.moveToBack(p)
	}
	redirected := out.PreferredReadReplica >= 0 || out.DivergingEpoch.EndOffset >= 0
	return hasRecords || redirected || p.reportedOffsets != before || p.reportedOffsets == unreportedOffsets
}

//go:build interop

package differential

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// These scenarios run a worker on each broker, and compare what becomes of the jobs. The single responses depend on
// timing.

// shareJobs returns a new share group with one member, and a topic with one batch of n jobs.
func (r *run) shareJobs(n int32) *sharer {
	s := &sharer{run: r, group: r.prefix + r.fresh("share"), from: partition{r.scratchTopic(nil), 0}}
	s.configure()
	s.join()
	s.produceOdd(s.from, oddBatch{edit: editDraft(func(d *draft) {
		d.records, d.NumRecords, d.LastOffsetDelta, d.MaxTimestamp = nil, n, n-1, d.FirstTimestamp
		for i := range n {
			d.records = append(d.records, kmsg.Record{OffsetDelta: i, Value: []byte("job")})
		}
	})})
	return s
}

// shareWorker has a share session on one broker.
type shareWorker struct {
	*sharer
	on     *side
	member string
	next   int32 // the session's epoch
	// badCounts are the delivery counts of the bad job, and finished the number of accepted jobs.
	badCounts []int16
	finished  int
}

func (w *shareWorker) restart() { w.member, w.next = w.fresh("worker"), 0 }

// poll returns the acknowledgements that accept the acquired jobs, and whether the bad one is among them.
func (w *shareWorker) poll(bad int64) (accept []ackBatch, failed bool) {
	resp := w.look(w.on, &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &w.group, MemberID: &w.member, ShareSessionEpoch: w.next, MaxWaitMillis: 100,
		MinBytes: 1, MaxBytes: noLimit, MaxRecords: 500, BatchSize: 500, Topics: []kmsg.ShareFetchRequestTopic{{
			TopicID: w.from.topic.id, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1),
		}},
	}).(*kmsg.ShareFetchResponse)
	w.next++
	w.check(kerr.ErrorForCode(firstError(resp)))
	for _, t := range resp.Topics {
		for _, r := range t.Partitions[0].AcquiredRecords {
			accept = append(accept, acks(r.FirstOffset, r.LastOffset, ackAccept)...)
			if r.FirstOffset <= bad && bad <= r.LastOffset {
				failed, w.badCounts = true, append(w.badCounts, r.DeliveryCount)
			}
		}
	}
	return accept, failed
}

func (w *shareWorker) settle(batches []ackBatch) {
	req := &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: &w.group, MemberID: &w.member, ShareSessionEpoch: w.next}
	w.next++
	if batches != nil {
		partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: batches}}
		req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: w.from.topic.id, Partitions: partitions}}
	}
	w.check(kerr.ErrorForCode(firstError(w.look(w.on, req))))
	for _, b := range batches {
		if b.AcknowledgeTypes[0] == ackAccept {
			w.finished += int(b.LastOffset-b.FirstOffset) + 1
		}
	}
}

func (w *shareWorker) closeSession() {
	w.next = -1
	w.settle(nil)
}

// workOff runs a worker on each broker until the group has no lag. It calls fail for a batch with the bad job, which
// must use its five attempts while all others finish. There is no bad job if its offset is negative.
func (s *sharer) workOff(bad int64, fail func(*shareWorker, []ackBatch)) {
	wantCounts, wantFinished := []int16{1, 2, 3, 4, 5}, int(s.from.topic.ends[0])-1
	if bad < 0 {
		wantCounts, wantFinished = nil, wantFinished+1
	}
	for _, side := range s.sides() {
		w := &shareWorker{sharer: s, on: side}
		w.restart()
		s.await("the share group has no lag", func() bool {
			for len(w.badCounts) <= len(wantCounts) {
				switch batches, failed := w.poll(bad); {
				case failed:
					fail(w, batches)
				case batches != nil:
					w.settle(batches)
				default:
					return s.lag(side) == 0
				}
			}
			return true
		})
		if w.next != 0 {
			w.closeSession()
		}
		if !slices.Equal(w.badCounts, wantCounts) || w.finished != wantFinished {
			s.t.Errorf("Kafka=%v: the bad job had the delivery counts %v, and %d jobs finished; want %v and %d",
				side.isKafka, w.badCounts, w.finished, wantCounts, wantFinished)
		}
	}
}

func (s *sharer) lag(on *side) int64 {
	req := s.offsetsRequest(s.from.topic)
	req.Version = 1
	resp := s.look(on, req).(*kmsg.DescribeShareGroupOffsetsResponse)
	s.check(kerr.ErrorForCode(firstError(resp)))
	return resp.Groups[0].Topics[0].Partitions[0].Lag
}

func (s *sharer) leaveAndDelete() {
	for _, side := range s.sides() {
		s.look(side, s.heartbeat(-1))
	}
	s.ask(&kmsg.DeleteGroupsRequest{Groups: []string{s.group}})
}

// shareWorkerClosesOnBadRecord plays a handler that throws, so that its consumer is closed and started again.
func (r *run) shareWorkerClosesOnBadRecord() {
	s := r.shareJobs(3)
	s.workOff(0, func(w *shareWorker, _ []ackBatch) {
		w.closeSession()
		w.restart()
	})
	s.leaveAndDelete()
}

func (r *run) shareWorkerReleasesWholeBatches() {
	s := r.shareJobs(200)
	s.workOff(r.Int64N(200), func(w *shareWorker, batches []ackBatch) {
		for _, b := range batches {
			b.AcknowledgeTypes[0] = ackRelease
		}
		w.settle(batches)
	})
	s.leaveAndDelete()
}

// shareGroupOutlivesTransfer tries to delete and reset a group whose member has not found the new leader yet. The one
// node of Kafka keeps its coordinator, which shows the same as a new one, because Kafka stores the members.
func (r *run) shareGroupOutlivesTransfer(nodes *site.Fixture) {
	s, from := r.shareJobs(100), nodes.Leader()
	to := (from + 1) % harness.ClusterSize
	operator := site.Dial(r.t, nodes.Addrs(), client.WithTLS(r.ours.tls))
	r.await("the leadership has moved", func() bool {
		_, err := operator.TransferLeader(site.Context(r.t), to)
		return err == nil
	})
	r.ours.addr, r.ours.follower = nodes.Nodes[to].KafkaAddr, nodes.Nodes[from].KafkaAddr
	for name := range r.ours.conns {
		r.ours.hangUp(name)
	}
	r.look(r.kafka, s.heartbeat(0, s.from.topic.name)) // in case the transfer took as long as a session
	deletion := &kmsg.DeleteGroupsRequest{Groups: []string{s.group}}
	r.await("the new leader coordinates", func() bool {
		return !kerr.IsRetriable(kerr.ErrorForCode(firstError(r.look(r.ours, deletion))))
	})
	if code := firstError(r.ask(deletion)); code != kerr.NonEmptyGroup.Code {
		r.t.Errorf("DeleteGroups got %v", kerr.ErrorForCode(code))
	}
	s.alterOffsets(s.from.topic, 0, 100)
	s.deleteOffsets(s.from.topic)
	r.ask(&kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"share"}})
	s.workOff(-1, nil)
}

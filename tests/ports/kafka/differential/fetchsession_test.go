//go:build interop

package differential

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The first versions of Fetch that name topics by id, and that have leader hints.
const topicIDFetch, leaderHintFetch = 13, 16

// fetchInSession takes a fetch session through its life, with each kind of change and of mistake.
func (r *run) fetchInSession() {
	first, second := partition{r.scratchTopic(nil), 0}, partition{r.scratchTopic(nil), 0}
	version := pick[int16](r, 7, 11, 12, topicIDFetch, leaderHintFetch)
	var id, epoch int32
	step := func(situation string, edits ...func(*kmsg.FetchRequest)) {
		req := kmsg.NewPtrFetchRequest()
		req.Version, req.MaxBytes, req.SessionID, req.SessionEpoch = version, noLimit, id, epoch
		for _, edit := range edits {
			edit(req)
		}
		if resp := r.askIn("session: "+situation, req).(*kmsg.FetchResponse); resp.SessionID != 0 {
			id, epoch = resp.SessionID, req.SessionEpoch+1
		}
	}
	at := func(p partition, offset int64) func(*kmsg.FetchRequest) {
		return func(req *kmsg.FetchRequest) { addFetch(req, p, offset) }
	}
	forget := func(p partition) func(*kmsg.FetchRequest) {
		t := kmsg.FetchRequestForgottenTopic{Topic: p.topic.name, TopicID: p.topic.id, Partitions: []int32{p.index}}
		return func(req *kmsg.FetchRequest) { req.ForgottenTopics = append(req.ForgottenTopics, t) }
	}
	inEpoch := func(n int32) func(*kmsg.FetchRequest) {
		return func(req *kmsg.FetchRequest) { req.SessionEpoch = n }
	}

	step("opening", at(first, 0))
	step("no change")
	step("an added partition", at(second, 0))
	r.storeOne(first)
	step("a message")
	step("the same position")
	step("the next position", at(first, 1))
	step("out of range", at(second, 5))
	step("still out of range")
	step("in range again", at(second, 0))
	missing := partition{first.topic, 7}
	step("a missing partition", at(missing, 0))
	r.storeOne(second)
	step("forgotten partitions", forget(missing), forget(second))
	step("added and forgotten at once", at(second, 0), forget(second))

	for _, wrong := range []int32{epoch - 1, epoch + 1, -2} {
		step("a wrong epoch", inEpoch(wrong))
	}
	for _, wrong := range []int32{0, -1, 12345} {
		step("a wrong id", func(req *kmsg.FetchRequest) { req.SessionID = wrong })
	}
	step("the other way to name topics", func(req *kmsg.FetchRequest) {
		req.Version = topicIDFetch
		if version >= topicIDFetch {
			req.Version--
		}
	})
	for _, s := range r.sides() {
		s.hangUp(admin)
	}
	step("another connection")

	former := id
	step("replacing", inEpoch(0), at(first, 1), at(second, 0))
	step("the replaced id", func(req *kmsg.FetchRequest) { req.SessionID = former })
	step("forgetting everything", forget(first), forget(second))
	step("after forgetting everything")
	step("opening without partitions", inEpoch(0))
	step("closing", inEpoch(-1), at(first, 0))
	step("after closing")
}

// storeOne appends an uncompressed batch of one record.
func (r *run) storeOne(to partition) { r.ask(r.produceOneRequest(to)) }

func (r *run) produceOneRequest(to partition) *kmsg.ProduceRequest {
	d := &draft{records: []kmsg.Record{{Value: []byte("a")}}, RecordBatch: kmsg.RecordBatch{
		Magic: 2, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1,
		FirstTimestamp: baseTime, MaxTimestamp: baseTime, NumRecords: 1,
	}}
	req := r.produceRequest()
	req.Acks = -1
	addBatch(req, to, d.encode())
	return req
}

// overtakeInSession sends a session's next request on another connection while its last one is still waiting.
func (r *run) overtakeInSession() {
	at := partition{r.scratchTopic(nil), 0}
	var id int32
	request := func(version int16, epoch int32) *kmsg.FetchRequest {
		req := kmsg.NewPtrFetchRequest()
		req.Version, req.MaxBytes, req.SessionID, req.SessionEpoch = version, noLimit, id, epoch
		return req
	}
	opening := request(topicIDFetch, 0)
	addFetch(opening, at, 0)
	id = r.ask(opening).(*kmsg.FetchResponse).SessionID

	slow := request(topicIDFetch, 1)
	slow.MinBytes, slow.MaxWaitMillis = 1, timeoutMs/2
	waiting := r.send("consumer", overtakenFetch, slow)
	// Kafka objects to the version only if the epoch is right, and then leaves the session as it is.
	r.await("Kafka has the waiting Fetch", func() bool {
		resp := r.look(r.kafka, request(topicIDFetch-1, 2)).(*kmsg.FetchResponse)
		return resp.ErrorCode == kerr.FetchSessionTopicIDError.Code
	})
	r.askIn(overtakingFetch, request(topicIDFetch, 2))
	r.storeOne(at)
	r.collect(waiting)
}

//go:build interop

package differential

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka's markers take offsets and MortarMQ has none, so transactions have a topic of their own. Its fetches are not
// compared field by field, but by what a consumer gets from them. No timeout ever expires.

const (
	transactionTimeoutMs = 600_000
	// firstProducerAlias numbers the producer ids that a broker issues.
	firstProducerAlias = 1 << 50
	producerIDAt       = 43
	// namedInit is the first version of InitProducerId that can name the current producer.
	namedInit = 3
)

// transactions is what the generators know of Kafka's transactions.
type transactions struct {
	topic *topic
	ids   []*transactor
}

// producerAlias returns the alias of a producer id that the broker has issued.
func (s *side) producerAlias(id int64) int64 {
	if !slices.Contains(s.producerIDs, id) {
		s.producerIDs = append(s.producerIDs, id)
	}
	return firstProducerAlias + int64(slices.Index(s.producerIDs, id))
}

// producerID undoes producerAlias. Other ids stay as they are.
func (s *side) producerID(alias int64) int64 {
	if i := alias - firstProducerAlias; i >= 0 && i < int64(len(s.producerIDs)) {
		return s.producerIDs[i]
	}
	return alias
}

func (s *side) resolveBatch(records []byte) {
	if len(records) >= producerIDAt+8 {
		alias := int64(binary.BigEndian.Uint64(records[producerIDAt:]))
		if id := s.producerID(alias); id != alias {
			binary.BigEndian.PutUint64(records[producerIDAt:], uint64(id))
			seal(records)
		}
	}
}

func (r *run) setUpTransactions() {
	r.transactions.topic = &topic{name: r.prefix + "transactional", partitions: 2}
	r.create(r.transactions.topic, nil)
	for _, id := range []string{"x", "y"} {
		r.transactions.ids = append(r.transactions.ids, r.newTransactor(r.prefix+id))
	}
}

// claim returns a transactor and who its next request claims to be, which is sometimes wrong.
func (r *run) claim() (t *transactor, as transactor) {
	t = pick(r, r.transactions.ids...)
	switch as = *t; r.IntN(25) {
	case 0, 1:
		as.epoch = max(0, as.epoch-1)
	case 2:
		as.epoch++
	case 3:
		as.producer = 1 << 40
	case 4:
		as.id = r.prefix + "unknown"
	}
	return t, as
}

func (r *run) transmitFor(t *transactor, req kmsg.Request) { r.transmit(func() { r.transact(t, req) }) }

func initTransactional(r *run) {
	t := pick(r, r.transactions.ids...)
	req := r.initRequest(t.id)
	switch n := r.IntN(100); {
	case n < 8:
		req.TransactionTimeoutMillis = pick[int32](r, 0, -1, 100_000_000)
	case n < 14:
		req.TransactionalID, req.TransactionTimeoutMillis = new(r.unlistedID()), 3_600_000
		r.initHereOnly(longTransactionTimeout, req)
		return
	case n < 20:
		req.TransactionalID = new("")
		r.initHereOnly(emptyTransactionalID, req)
		return
	case n < 70:
		since(r, namedInit, req).ProducerID = pick(r, t.producer, t.producer, t.producer, 1<<40, -1)
		req.ProducerEpoch = max(-1, t.epoch+pick[int16](r, 0, 0, 0, -1, -2, 1))
	}
	r.transmitFor(t, req)
}

// initStaleWhileOpen repeats a producer's request for a new epoch after it has begun a transaction in that epoch.
func initStaleWhileOpen(r *run) {
	t := r.newTransactor(r.unlistedID())
	req := since(r, namedInit, r.initRequest(t.id))
	req.ProducerID, req.ProducerEpoch = t.producer, t.epoch
	r.transact(t, req)
	r.transact(t, r.addOffsetsRequest(t))
	commit := r.endRequest(t, true)
	r.askIn(staleInit, req)
	r.refresh(t)
	r.askIn(staleInit, commit)
}

// initHereOnly sends a request that Kafka refuses, and keeps the aliases in step.
func (r *run) initHereOnly(situation string, req *kmsg.InitProducerIDRequest) {
	r.askIn(situation, req)
	r.ours.producerIDs = r.ours.producerIDs[:len(r.kafka.producerIDs)]
}

func (r *run) transactionalPartitions() []partition {
	return some(r, 2, []partition{{r.transactions.topic, 0}, {r.transactions.topic, 1}})
}

func addPartitionsToTxn(r *run) {
	t, as := r.claim()
	to := r.transactionalPartitions()
	if r.chance(8) {
		to = append(to, pick(r, partition{r.missingTopic(), 0}, partition{r.transactions.topic, 2}))
	}
	r.transmitFor(t, r.addRequest(&as, to...))
}

func produceTransactional(r *run) {
	t, as := r.claim()
	to := r.transactionalPartitions()[0]
	if !t.v2 && len(t.added) > 0 && r.chance(85) {
		to.index = pick(r, t.added...)
	}
	r.transmitFor(t, r.writeRequest(&as, to))
}

// offsetsGroup is a group without members.
func (r *run) offsetsGroup() string { return r.prefix + "transacting" }

func addOffsetsToTxn(r *run) {
	t, as := r.claim()
	r.transmitFor(t, r.addOffsetsRequest(&as))
}

func (r *run) fetchStaged(group string) {
	req := since(r, 7, &kmsg.OffsetFetchRequest{Group: group, RequireStable: r.chance(70)})
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}
	if r.chance(70) {
		name, indexes := r.transactions.topic.name, []int32{0, 1}
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: name, Partitions: indexes}}
		req.Groups[0].Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: name, Partitions: indexes}}
	}
	r.ask(req)
}

func txnOffsetCommit(r *run) {
	const withMember = 3 // the first version that names a member
	t, as := r.claim()
	if !t.v2 && r.chance(70) {
		r.transact(t, r.addOffsetsRequest(t))
	}
	in := r.transactionalPartitions()[0]
	if r.chance(5) {
		in.topic = r.missingTopic()
	}
	if r.chance(50) {
		r.transmitFor(t, r.stageRequest(&as, r.offsetsGroup(), in))
		r.fetchStaged(r.offsetsGroup())
		return
	}
	g := r.memberGroup()
	req := r.stageRequest(&as, g.name, in)
	if r.chance(85) {
		var m *member
		m, req.Generation, _ = r.speaker(g)
		req.Version, req.MemberID, req.InstanceID = max(req.Version, withMember), m.id, m.instance
	}
	r.transact(t, req)
	r.settle(g)
	r.fetchStaged(g.name)
	if r.chance(50) {
		r.transact(t, r.endRequest(t, r.chance(70)))
		r.fetchStaged(g.name)
	}
}

// competeForOffset stages, commits and deletes one offset in a random order, and then ends the transactions.
func competeForOffset(r *run) {
	group, in := r.offsetsGroup(), r.transactionalPartitions()[0]
	for range 2 + r.IntN(3) {
		switch t := pick(r, r.transactions.ids...); r.IntN(7) {
		case 0:
			p := kmsg.OffsetCommitRequestTopicPartition{Partition: in.index, Offset: r.Int64N(1000), LeaderEpoch: -1}
			topics := []kmsg.OffsetCommitRequestTopic{{
				Topic: in.topic.name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{p},
			}}
			r.ask(anyVersion(r, &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: topics}))
		case 1:
			r.ask(anyVersion(r, &kmsg.DeleteGroupsRequest{Groups: []string{group}}))
		case 2:
			r.ask(anyVersion(r, &kmsg.OffsetDeleteRequest{Group: group, Topics: []kmsg.OffsetDeleteRequestTopic{{
				Topic: in.topic.name, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: in.index}},
			}}}))
		default:
			if !t.v2 {
				r.transact(t, r.addOffsetsRequest(t))
			}
			r.transact(t, r.stageRequest(t, group, in))
		}
		r.fetchStaged(group)
	}
	for _, i := range r.Perm(len(r.transactions.ids)) {
		t := r.transactions.ids[i]
		r.transact(t, r.endRequest(t, r.chance(75)))
		r.fetchStaged(group)
	}
}

func endTxn(r *run) {
	t, as := r.claim()
	r.transmitFor(t, r.endRequest(&as, r.chance(65)))
	r.compareConsumers()
}

// compareConsumers requires consumers to get the same messages from both brokers. With read_committed, MortarMQ's may
// stop earlier: an open transaction holds a partition back from when it adds it, and in Kafka from its first batch.
func (r *run) compareConsumers() {
	for index := range r.transactions.topic.partitions {
		from := partition{r.transactions.topic, index}
		held := slices.ContainsFunc(r.transactions.ids, func(t *transactor) bool {
			return slices.Contains(t.added, index)
		})
		for _, committed := range []bool{false, true} {
			kafka, ours := r.consume(r.kafka, from, committed), r.consume(r.ours, from, committed)
			if committed && held {
				kafka = kafka[:min(len(kafka), len(ours))]
			}
			if !slices.Equal(kafka, ours) {
				r.check(fmt.Errorf("partition %d with read_committed=%v has\n%q in Kafka, and\n%q here",
					index, committed, kafka, ours))
			}
		}
	}
}

func (r *run) consume(s *side, from partition, committed bool) (messages []string) {
	req, options := kmsg.NewPtrFetchRequest(), kgo.ProcessFetchPartitionOpts{}
	req.Version = 12
	if committed {
		req.IsolationLevel, options.IsolationLevel = 1, kgo.ReadCommitted()
	}
	for position := addFetch(req, from, 0); ; {
		// The batches keep the broker's own producer ids, so the list of aborted transactions must too.
		c, err := s.send("observer", req)
		r.check(err)
		resp, err := c.wait()
		r.check(err)
		options.Offset = position.FetchOffset
		p := &resp.(*kmsg.FetchResponse).Topics[0].Partitions[0]
		fetched, next := kgo.ProcessFetchPartition(options, p, decompressor, nil)
		r.check(fetched.Err)
		for _, record := range fetched.Records {
			messages = append(messages, fmt.Sprintf("%.8s=%s", record.Key, record.Value))
		}
		if next == position.FetchOffset {
			return messages
		}
		position.FetchOffset = next
	}
}

func listTransactions(r *run) {
	req := anyVersion(r, kmsg.NewPtrListTransactionsRequest())
	switch r.IntN(5) {
	case 0:
		states := []string{"Empty", "Ongoing", "CompleteCommit", "CompleteAbort", "Dead", "ongoing"}
		req.StateFilters = some(r, 3, states)
	case 1:
		req.ProducerIDFilters = []int64{pick(r, r.transactions.ids...).producer, 1 << 40}
	case 2:
		req.TransactionalIDPattern = new(pick(r, ".*x", "x", "", "("))
	}
	r.ask(req)
}

func describeTransactions(r *run) {
	t, as := r.claim()
	situation := "open"
	if !t.open {
		situation = endedTransaction
	}
	r.askIn(situation, anyVersion(r, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{as.id}}))
}

// abortByHand does what "kafka-transactions abort" does.
func abortByHand(r *run) {
	t, in := r.newTransactor(r.unlistedID()), partition{r.scratchTopic(nil), 0}
	describe := &kmsg.DescribeProducersRequest{
		Topics: []kmsg.DescribeProducersRequestTopic{{Topic: in.topic.name, Partitions: []int32{0, 1}}},
	}
	r.ask(r.addRequest(t, in))
	r.transact(t, r.writeRequest(t, in))
	r.ask(anyVersion(r, describe))
	r.ask(anyVersion(r, &kmsg.WriteTxnMarkersRequest{Markers: []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: t.producer, ProducerEpoch: t.epoch,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: in.topic.name, Partitions: []int32{0}}},
	}}}))
	r.askIn(endedTransaction, describe)
	r.askIn(abortedByHand, r.endRequest(t, true))
}

//go:build interop

package differential

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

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

// transactor is the current producer of a transactional id.
type transactor struct {
	id       string
	producer int64
	epoch    int16
	// sequences are the next ones in the current epoch, and added has the partitions of the open transaction.
	sequences    map[partition]int32
	added        []partition
	open, offers bool // offers is set once the transaction may have offsets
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

func (r *run) newTransactor(id string) *transactor {
	t := &transactor{id: id}
	r.awaitCoordinator(t)
	r.start(t, r.initRequest(id))
	return t
}

// unlistedID returns a transactional id that ListTransactions does not compare.
func (r *run) unlistedID() string { return r.fresh(strings.TrimSuffix(r.prefix, "-") + "_") }

// awaitCoordinator waits until Kafka has loaded its coordinator and written the id's markers.
func (r *run) awaitCoordinator(t *transactor) {
	const notFound = 105
	for _, s := range r.sides() {
		r.await("the transaction has ended", func() bool {
			req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{t.id}}
			d := r.look(s, req).(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
			return d.ErrorCode == notFound || d.ErrorCode == 0 && !strings.HasPrefix(d.State, "Prepare")
		})
	}
}

func (r *run) initRequest(id string) *kmsg.InitProducerIDRequest {
	req := anyVersion(r, kmsg.NewPtrInitProducerIDRequest())
	req.TransactionalID, req.TransactionTimeoutMillis = &id, transactionTimeoutMs
	return req
}

func (r *run) start(t *transactor, req *kmsg.InitProducerIDRequest) {
	resp := r.ask(req).(*kmsg.InitProducerIDResponse)
	if resp.ErrorCode == 0 && (resp.ProducerID != t.producer || resp.ProducerEpoch != t.epoch) {
		*t = transactor{id: t.id, producer: resp.ProducerID, epoch: resp.ProducerEpoch}
		t.sequences = map[partition]int32{}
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
	case t.open:
		r.askIn(initWhileOpen, req)
		r.awaitCoordinator(t)
	case n < 70:
		since(r, namedInit, req).ProducerID = pick(r, t.producer, t.producer, t.producer, 1<<40, -1)
		req.ProducerEpoch = max(-1, t.epoch+pick[int16](r, 0, 0, 0, -1, -2, 1))
	}
	r.start(t, req)
}

// initHereOnly sends a request that Kafka refuses, and keeps the aliases in step.
func (r *run) initHereOnly(situation string, req *kmsg.InitProducerIDRequest) {
	r.askIn(situation, req)
	r.ours.producerIDs = r.ours.producerIDs[:len(r.kafka.producerIDs)]
}

func (r *run) addRequest(as *transactor, to ...partition) *kmsg.AddPartitionsToTxnRequest {
	req := anyVersion(r, &kmsg.AddPartitionsToTxnRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch,
	})
	for _, t := range indexesByTopic(to) {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return req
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
	if r.ask(r.addRequest(&as, to...)).(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode == 0 {
		t.open, t.added = true, append(t.added, to...)
	}
}

func produceTransactional(r *run) {
	t, as := r.claim()
	to := r.transactionalPartitions()[0]
	if len(t.added) > 0 && r.chance(85) {
		to = pick(r, t.added...)
	}
	r.write(t, &as, to)
}

func (r *run) write(t, as *transactor, to partition) {
	req := r.produceRequest()
	d := r.draft(req.Version)
	req.TransactionID, req.Acks = &as.id, -1
	d.Attributes |= transactionalBit
	d.ProducerID, d.ProducerEpoch, d.FirstSequence = as.producer, as.epoch, t.sequences[to]
	addBatch(req, to, d.encode())
	situation := inTransaction
	if as.id != t.id {
		situation = otherTransactionalID
	}
	if r.askIn(situation, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode == 0 {
		t.sequences[to] += d.NumRecords
		if as.id != t.id { // only Kafka has stored the batch
			req.TransactionID = &t.id
			r.look(r.ours, req)
		}
	}
}

// offsetsGroup is a group that no other generator changes.
func (r *run) offsetsGroup() string { return r.prefix + "transacting" }

func (r *run) addOffsets(t, as *transactor) {
	req := anyVersion(r, &kmsg.AddOffsetsToTxnRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch, Group: r.offsetsGroup(),
	})
	if r.ask(req).(*kmsg.AddOffsetsToTxnResponse).ErrorCode == 0 {
		t.open, t.offers = true, true
	}
}

func addOffsetsToTxn(r *run) {
	t, as := r.claim()
	r.addOffsets(t, &as)
}

func (r *run) stageRequest(as *transactor, group string, in partition) *kmsg.TxnOffsetCommitRequest {
	p := kmsg.TxnOffsetCommitRequestTopicPartition{
		Partition: in.index, Offset: r.Int64N(1000), LeaderEpoch: pick[int32](r, -1, 0),
		Metadata: pick(r, nil, new("note"), new("note"), new(strings.Repeat("x", pick(r, 4096, 4097)))),
	}
	return anyVersion(r, &kmsg.TxnOffsetCommitRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch, Group: group, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: in.topic.name, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p},
		}},
	})
}

func (r *run) fetchStaged(situation, group string) {
	req := since(r, 7, &kmsg.OffsetFetchRequest{Group: group, RequireStable: r.chance(70)})
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: group, MemberEpoch: -1}}
	if r.chance(70) {
		name, indexes := r.transactions.topic.name, []int32{0, 1}
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: name, Partitions: indexes}}
		req.Groups[0].Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: name, Partitions: indexes}}
	}
	r.askIn(situation, req)
}

// txnOffsetCommit gives each transactional id its own partition, because the brokers order competing commits
// differently.
func txnOffsetCommit(r *run) {
	t, as := r.claim()
	if t.open && !t.offers || r.chance(60) {
		r.addOffsets(t, t)
	}
	in := partition{r.transactions.topic, int32(slices.Index(r.transactions.ids, t))}
	if r.chance(5) {
		in.topic = r.missingTopic()
	}
	if r.chance(50) {
		r.ask(r.stageRequest(&as, r.offsetsGroup(), in))
		r.fetchStaged("", r.offsetsGroup())
		return
	}
	g := r.memberGroup()
	req, situation := since(r, 3, r.stageRequest(&as, g.name, in)), "without membership"
	if r.chance(85) {
		var m *member
		m, req.Generation, situation = r.speaker(g)
		req.MemberID, req.InstanceID = m.id, m.instance
	}
	r.askIn(situation, req)
	r.fetchStaged("", g.name)
	r.end(t, t, r.chance(70)) // before another generator deletes the group
	r.fetchStaged("", g.name)
}

// commitOverStaged commits an offset outside the transaction that has staged one.
func commitOverStaged(r *run) {
	t, group, in := r.newTransactor(r.unlistedID()), r.unlistedID(), partition{r.transactions.topic, 0}
	r.addOffsets(t, t)
	stage := r.stageRequest(t, group, in)
	stage.Topics[0].Partitions[0] = kmsg.TxnOffsetCommitRequestTopicPartition{Offset: 1, LeaderEpoch: -1}
	r.ask(stage)
	plain := []kmsg.OffsetCommitRequestTopic{{
		Topic: in.topic.name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 2, LeaderEpoch: -1}},
	}}
	r.ask(anyVersion(r, &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: plain}))
	r.end(t, t, true)
	r.askIn(competingCommits, &kmsg.OffsetFetchRequest{Version: 7, Group: group})
}

func (r *run) end(t, as *transactor, commit bool) {
	req := anyVersion(r, &kmsg.EndTxnRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch, Commit: commit,
	})
	if r.ask(req).(*kmsg.EndTxnResponse).ErrorCode == 0 {
		t.open, t.offers, t.added = false, false, nil
		r.awaitCoordinator(t)
	}
}

func endTxn(r *run) {
	t, as := r.claim()
	r.end(t, &as, r.chance(65))
	r.compareConsumers()
}

// compareConsumers requires consumers to get the same messages from both brokers. With read_committed, MortarMQ's may
// stop earlier: an open transaction holds a partition back from when it adds it, and in Kafka from its first batch.
func (r *run) compareConsumers() {
	for index := range r.transactions.topic.partitions {
		from := partition{r.transactions.topic, index}
		held := slices.ContainsFunc(r.transactions.ids, func(t *transactor) bool {
			return slices.Contains(t.added, from)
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
	if req.Version = 12; committed {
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
	r.write(t, t, in)
	r.ask(anyVersion(r, describe))
	r.ask(anyVersion(r, &kmsg.WriteTxnMarkersRequest{Markers: []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: t.producer, ProducerEpoch: t.epoch,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: in.topic.name, Partitions: []int32{0}}},
	}}}))
	r.askIn(endedTransaction, describe)
	r.askIn(abortedByHand, anyVersion(r, &kmsg.EndTxnRequest{
		TransactionalID: t.id, ProducerID: t.producer, ProducerEpoch: t.epoch, Commit: true,
	}))
}

package kafka

import (
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// transactor is a transactional producer on the wire. It writes to partition 0 of the topic orders, and commits offsets
// in it for the group billing.
type transactor struct {
	*testConn
	id       string
	producer int64
	epoch    int16
	sequence int32
}

func initRequest(id string, timeout time.Duration) *kmsg.InitProducerIDRequest {
	return &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: &id, TransactionTimeoutMillis: int32(timeout.Milliseconds()),
		ProducerID: -1, ProducerEpoch: -1,
	}
}

func (c *testConn) transactor(id string, timeout time.Duration) *transactor {
	c.t.Helper()
	resp := ask[*kmsg.InitProducerIDResponse](c, initRequest(id, timeout))
	if resp.ErrorCode != 0 {
		c.t.Fatalf("InitProducerId: %v", kerr.ErrorForCode(resp.ErrorCode))
	}
	return &transactor{testConn: c, id: id, producer: resp.ProducerID, epoch: resp.ProducerEpoch}
}

// expect requires a response to have exactly these errors, in order.
func (c *testConn) expect(req kmsg.Request, want ...error) {
	c.t.Helper()
	var got []error
	for _, code := range errorCodes(reflect.ValueOf(c.receiveAfter(req))) {
		if code != 0 {
			got = append(got, kerr.ErrorForCode(code))
		}
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("%s v%d: got %v, want %v", kmsg.NameForKey(req.Key()), req.GetVersion(), got, want)
	}
}

func (p *transactor) add(topics ...string) *kmsg.AddPartitionsToTxnRequest {
	req := &kmsg.AddPartitionsToTxnRequest{
		Version: 3, TransactionalID: p.id, ProducerID: p.producer, ProducerEpoch: p.epoch,
	}
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: topic, Partitions: []int32{0}})
	}
	return req
}

func transactional(b *kmsg.RecordBatch) { b.Attributes |= 0x10 }

func (p *transactor) batch(value string) *kmsg.ProduceRequest {
	records := encode("none", values(value), from(p.producer, p.epoch, p.sequence), transactional)
	req := produceRequest("orders", 0, records)
	req.TransactionID = &p.id
	return req
}

func (p *transactor) write(value string) {
	p.t.Helper()
	p.expect(p.add("orders"))
	p.expect(p.batch(value))
	p.sequence++
}

func (p *transactor) addOffsets() *kmsg.AddOffsetsToTxnRequest {
	return &kmsg.AddOffsetsToTxnRequest{
		Version: 3, TransactionalID: p.id, ProducerID: p.producer, ProducerEpoch: p.epoch, Group: "billing",
	}
}

func (p *transactor) stage(offset int64) *kmsg.TxnOffsetCommitRequest {
	return &kmsg.TxnOffsetCommitRequest{
		Version: 3, TransactionalID: p.id, ProducerID: p.producer, ProducerEpoch: p.epoch,
		Group: "billing", Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: "orders", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset}},
		}},
	}
}

func (p *transactor) end(commit bool) *kmsg.EndTxnRequest {
	return &kmsg.EndTxnRequest{
		Version: 3, TransactionalID: p.id, ProducerID: p.producer, ProducerEpoch: p.epoch, Commit: commit,
	}
}

func (p *transactor) abortMarker() *kmsg.WriteTxnMarkersRequest {
	return &kmsg.WriteTxnMarkersRequest{Version: 1, Markers: []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: p.producer, ProducerEpoch: p.epoch,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "orders", Partitions: []int32{0}}},
	}}}
}

func offsetFetchRequest(requireStable bool) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{
		Version: 7, Group: "billing", RequireStable: requireStable,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}},
	}
}

func (c *testConn) expectOffset(requireStable bool, want int64) {
	c.t.Helper()
	p := ask[*kmsg.OffsetFetchResponse](c, offsetFetchRequest(requireStable)).Topics[0].Partitions[0]
	if p.ErrorCode != 0 || p.Offset != want {
		c.t.Fatalf("the group's offset is %d with error %d, want %d", p.Offset, p.ErrorCode, want)
	}
}

func describeProducersRequest() *kmsg.DescribeProducersRequest {
	return &kmsg.DescribeProducersRequest{
		Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "orders", Partitions: []int32{0}}},
	}
}

func (c *testConn) describeTransaction(id string) kmsg.DescribeTransactionsResponseTransactionState {
	req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{id}}
	return ask[*kmsg.DescribeTransactionsResponse](c, req).TransactionStates[0]
}

// listTransactions returns "id=state" for each id that passes the filters.
func (c *testConn) listTransactions(filter func(*kmsg.ListTransactionsRequest)) string {
	req := &kmsg.ListTransactionsRequest{Version: 2, DurationFilterMillis: -1}
	filter(req)
	var list []string
	for _, s := range ask[*kmsg.ListTransactionsResponse](c, req).TransactionStates {
		list = append(list, s.TransactionalID+"="+s.TransactionState)
	}
	return strings.Join(list, " ")
}

func unfiltered(*kmsg.ListTransactionsRequest) {}

// expectVisible requires a native reader to find exactly these values in the topic orders.
func (b *testBroker) expectVisible(want ...string) {
	b.t.Helper()
	r := must(b.client().NewReader(b.ctx(), "orders", client.ReaderOptions{StopAtEnd: true}))
	defer r.Close()
	var got []string
	for {
		m, err := r.Next(b.ctx())
		if err != nil {
			if !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
				b.t.Fatalf("a reader found %q, want %q: %v", got, want, err)
			}
			return
		}
		got = append(got, string(m.Value))
	}
}

func startTransactor(t *testing.T) (*testBroker, *transactor) {
	b := startBroker(t, Options{})
	c := b.dial()
	c.create("orders", 1)
	return b, c.transactor("app", time.Hour)
}

func TestTransactions_MessagesAndOffsetsCommitTogetherAcrossRestarts(t *testing.T) {
	b, p := startTransactor(t)
	restart := func() {
		b.restart()
		p.testConn = b.dial()
	}
	p.expect(commitRequest("billing", "orders"))
	for _, commit := range []bool{false, true} {
		p.write(map[bool]string{true: "committed", false: "aborted"}[commit])
		p.expect(p.addOffsets())
		p.expect(p.stage(7))
		for range 2 {
			p.expect(offsetFetchRequest(true), kerr.UnstableOffsetCommit)
			p.expectOffset(false, 0)
			restart()
		}
		b.expectVisible()
		p.expectOffset(false, 0) // loads the offsets, which the commit must then update
		p.expect(p.end(commit))
	}
	for range 2 {
		p.expectOffset(true, 7)
		b.expectVisible("committed")
		p.expect(p.end(true))
		p.expect(p.end(false), kerr.InvalidTxnState)
		restart()
	}
	// The offset that was there before the transaction must not pass for unchanged.
	p.expect(p.addOffsets())
	p.expect(p.stage(9))
	p.expect(p.end(true))
	p.expect(commitRequest("billing", "orders"))
	restart()
	p.expectOffset(true, 0)
}

func TestTransactions_ANewProducerFencesTheOld(t *testing.T) {
	b, old := startTransactor(t)
	old.write("old")
	next := b.dial().transactor("app", time.Hour)
	old.expect(old.batch("late"), kerr.InvalidProducerEpoch)
	old.expect(old.stage(1), kerr.InvalidProducerEpoch)
	for _, req := range []kmsg.Request{old.add("orders"), old.addOffsets(), old.end(true)} {
		old.expect(req, kerr.ProducerFenced)
		req.SetVersion(1)
		old.expect(req, kerr.InvalidProducerEpoch)
	}
	next.write("new")
	next.expect(next.end(true))
	b.expectVisible("new")
}

func TestTransactions_ATimeoutAborts(t *testing.T) {
	b, p := startTransactor(t)
	p = p.transactor("app", time.Millisecond)
	p.expect(p.add("orders"))
	p.store("orders", encode("none", values("behind it")))
	await.Equal(t, "the transaction is aborted", "CompleteAbort", func() string {
		return p.describeTransaction("app").State
	})
	p.expect(p.end(true), kerr.ProducerFenced)
	p.expect(p.end(false))
	b.expectVisible("behind it")
}

func TestTransactions_RefuseWhatIsOutsideOne(t *testing.T) {
	b, p := startTransactor(t)
	p.expect(p.batch("no transaction"), kerr.InvalidTxnState)
	p.expect(p.stage(1), kerr.InvalidTxnState)
	p.expect(p.add("orders", "missing"), kerr.OperationNotAttempted, kerr.UnknownTopicOrPartition)
	p.expect(p.batch("not added"), kerr.InvalidTxnState)
	p.write("inside")
	p.expect(p.stage(1), kerr.InvalidTxnState)

	plain := produceRequest("orders", 0, encode("none", values("plain"), from(p.producer, p.epoch, p.sequence)))
	p.expect(plain, kerr.InvalidTxnState)
	borrowed := p.batch("without its id")
	borrowed.TransactionID = nil
	p.expect(borrowed, kerr.TransactionalIDAuthorizationFailed)
	borrowed.TransactionID = &p.transactor("other", time.Hour).id
	p.expect(borrowed, kerr.InvalidProducerIDMapping)

	p.expect(p.end(true))
	p.expect(p.batch("after the end"), kerr.InvalidTxnState)
	b.expectVisible("inside")

	p.expect(initRequest("app", 25*time.Hour), kerr.InvalidTransactionTimeout)
	for _, id := range []string{"a\nb", "\xff", strings.Repeat("x", 513)} {
		p.expect(initRequest(id, time.Hour), kerr.InvalidRequest)
	}
}

func TestTransactions_OffsetsNeedTheMembersGeneration(t *testing.T) {
	_, p := startTransactor(t)
	subscription := &kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}
	member := ask[*kmsg.JoinGroupResponse](p.testConn, joinRequest("billing", subscription))
	p.expect(p.addOffsets())
	req := p.stage(1)
	req.MemberID, req.Generation = member.MemberID, member.Generation+1
	p.expect(req, kerr.IllegalGeneration)
	req.MemberID, req.Generation = "former", member.Generation
	p.expect(req, kerr.UnknownMemberID)
	p.expectOffset(true, -1)
	req.MemberID = member.MemberID
	p.expect(req) // although the group has not synced
	p.expect(p.stage(2))
	p.expect(p.end(true))
	p.expectOffset(true, 2)
}

func TestTransactions_ConcurrentRequestsForOneIDWaitTheirTurn(t *testing.T) {
	b, p := startTransactor(t)
	req, conns := initRequest("app", time.Hour), make([]*testConn, 20)
	for i := range conns {
		conns[i] = b.dial()
		conns[i].send(req)
	}
	epochs := map[int16]bool{p.epoch: true}
	for _, c := range conns {
		resp := c.receive(req).(*kmsg.InitProducerIDResponse)
		if resp.ErrorCode != 0 || epochs[resp.ProducerEpoch] {
			t.Errorf("got epoch %d with error %d", resp.ProducerEpoch, resp.ErrorCode)
		}
		epochs[resp.ProducerEpoch] = true
	}
}

func TestTransactions_AreListedDescribedAndAborted(t *testing.T) {
	b, p := startTransactor(t)
	idle := p.transactor("idle", time.Minute)
	p.store("orders", encode("none", values("before")))
	p.write("open")
	for i, c := range []struct {
		filter func(*kmsg.ListTransactionsRequest)
		want   string
	}{
		{unfiltered, "app=Ongoing idle=Empty"},
		{func(r *kmsg.ListTransactionsRequest) { r.StateFilters = []string{"Ongoing", "Odd"} }, "app=Ongoing"},
		{func(r *kmsg.ListTransactionsRequest) { r.ProducerIDFilters = []int64{idle.producer} }, "idle=Empty"},
		{func(r *kmsg.ListTransactionsRequest) { r.TransactionalIDPattern = new("a|app|dl") }, "app=Ongoing"},
		{func(r *kmsg.ListTransactionsRequest) { r.DurationFilterMillis = 3_600_000 }, ""},
	} {
		if got := p.listTransactions(c.filter); got != c.want {
			t.Errorf("filter %d: got %q, want %q", i, got, c.want)
		}
	}
	p.expect(&kmsg.ListTransactionsRequest{Version: 2, TransactionalIDPattern: new("(")}, kerr.InvalidRegularExpression)
	p.expect(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"none"}}, kerr.TransactionalIDNotFound)
	d := p.describeTransaction("app")
	if d.ProducerID != p.producer || d.StartTimestamp <= 0 || d.Topics[0].Topic != "orders" {
		t.Errorf("described %+v", d)
	}
	described := ask[*kmsg.DescribeProducersResponse](p.testConn, describeProducersRequest())
	active := described.Topics[0].Partitions[0].ActiveProducers
	if len(active) != 1 || active[0].ProducerID != p.producer || active[0].CurrentTxnStartOffset != 1 {
		t.Errorf("the producers are %+v", active)
	}

	commit := p.abortMarker()
	commit.Markers[0].Committed = true
	p.expect(commit, kerr.InvalidTxnState)
	p.expect(idle.abortMarker(), kerr.InvalidTxnState)
	p.expect(p.abortMarker())
	p.expect(p.end(true), kerr.ProducerFenced)
	p.store("orders", encode("none", values("after")))
	b.expectVisible("before", "after")
}

func TestTransactions_AnIDBelongsToItsFirstUser(t *testing.T) {
	o := withUsers()
	o.Access.Update(rules(map[string]string{
		"root": grants["root"], "ann": grants["producer"], "bob": grants["producer"], "cy": grants["stranger"],
	}))
	b := startBroker(t, o)
	root, bob := b.dial().logIn("root"), b.dial().logIn("bob")
	root.create("orders", 1)
	root.create("secret", 1)
	ann := b.dial().logIn("ann").transactor("app", time.Hour)
	ann.expect(ann.add("secret"), kerr.TopicAuthorizationFailed)
	ann.expect(ann.addOffsets(), kerr.GroupAuthorizationFailed)
	ann.write("ann's")
	ann.expect(ann.stage(1), kerr.TopicAuthorizationFailed)
	for _, req := range []kmsg.Request{
		initRequest("app", time.Hour), ann.add("orders"), ann.batch("bob's"), ann.end(false),
		&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"app"}},
	} {
		bob.expect(req, kerr.TransactionalIDAuthorizationFailed)
	}
	cy := b.dial().logIn("cy")
	cy.expect(initRequest("unused", time.Hour), kerr.TransactionalIDAuthorizationFailed)
	cy.transactor("other", time.Hour)
	for c, want := range map[*testConn]string{root: "app=Ongoing other=Empty", ann.testConn: "app=Ongoing", bob: ""} {
		if got := c.listTransactions(unfiltered); got != want {
			t.Errorf("listed %q, want %q", got, want)
		}
	}
	root.transactor("app", time.Hour) // as an administrator fences a producer
	ann.expect(ann.end(true), kerr.ProducerFenced)
	ann.transactor("app", time.Hour)
}

func TestTransactions_AFollowerRefersToTheLeader(t *testing.T) {
	b, p := startTransactor(t)
	p.write("a")
	b.distort.Store(new(func(v *engine.View) { v.Engine, v.Writable, v.Leader = nil, false, 1 }))
	for _, req := range []kmsg.Request{
		initRequest("app", time.Hour), p.add("orders"), p.addOffsets(), p.stage(1), p.end(true),
		inVersion(5, p.stage(1)), inVersion(5, p.end(true)),
	} {
		p.expect(req, kerr.NotCoordinator)
	}
	p.expect(inVersion(12, p.batch("b")), kerr.NotLeaderForPartition)
	p.expectProtocol(2)
	p.expect(describeProducersRequest(), kerr.NotLeaderForPartition)
	p.expect(&kmsg.ListTransactionsRequest{})
	// An empty list during an election would tell Flink that nothing is left to abort.
	b.distort.Store(new(func(v *engine.View) { v.Engine, v.Writable, v.Leader = nil, false, -1 }))
	p.expect(&kmsg.ListTransactionsRequest{}, kerr.CoordinatorLoadInProgress)
	b.distort.Store(new(func(v *engine.View) { v.Engine, v.Writable, v.Registry = nil, false, nil }))
	p.expectProtocol(2)
	b.distort.Store(nil)
	p.expect(p.end(true))
	b.expectVisible("a")
}

// Every other transaction aborts, after which the session reads its input again.
func TestTransactions_FranzGoCopiesEachMessageOnce(t *testing.T) {
	t.Parallel()
	t.Run("original protocol", func(t *testing.T) { copyWithFranzGo(t, 4) })
	t.Run("version 2", func(t *testing.T) { copyWithFranzGo(t, 5) })
}

func copyWithFranzGo(t *testing.T, endTxnVersion int16) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.EndTxn), endTxnVersion)
	b := startBroker(t, Options{})
	c, ctx := b.dial(), b.ctx()
	c.create("input", 1)
	c.create("orders", 1)
	want := strings.Split("abcdef", "")
	c.store("input", encode("none", values(want...)))
	common := []kgo.Opt{
		kgo.SeedBrokers(b.kafka.Addr().String()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(100 * time.Millisecond), kgo.MaxVersions(versions),
	}
	session := must(kgo.NewGroupTransactSession(append(common,
		kgo.TransactionalID("app"), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("input"))...))
	defer session.Close()
	for copied, commit := 0, false; copied < len(want); commit = !commit {
		records := session.PollRecords(ctx, 2).Records()
		err := session.Begin()
		for _, r := range records {
			err = errors.Join(err, session.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: r.Value}).FirstErr())
		}
		committed, ended := session.End(ctx, kgo.TransactionEndTry(commit))
		if err = errors.Join(err, ended, ctx.Err()); err != nil {
			t.Fatal(err)
		} else if committed {
			copied += len(records)
		}
	}
	b.expectVisible(want...)
	if epoch := c.describeTransaction("app").ProducerEpoch; (epoch >= 6) != (endTxnVersion == 5) {
		t.Errorf("the epoch is %d after six transactions", epoch)
	}

	consumer := must(kgo.NewClient(append(common, kgo.ConsumeTopics("orders"))...))
	defer consumer.Close()
	var got []string
	for len(got) < len(want) && ctx.Err() == nil {
		consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if end := c.offset("orders", latestOffsetQuery).Offset; !slices.Equal(got, want) || end <= int64(len(want)) {
		t.Errorf("read_committed found %q among %d messages", got, end)
	}
}

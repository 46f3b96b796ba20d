package rocketmq

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/mortarmq/mortarmq/client"
)

func TestRoute_IsOneQueueAtTheClientsOwnEndpoints(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p := dial(t, b.addr, "")
	r, err := p.QueryRoute(p.ctx, &pb.QueryRouteRequest{Topic: p.topic, Endpoints: endpoints})
	want(t, p.status(r, err), pb.Code_OK)
	if q := r.MessageQueues; len(q) != 1 || q[0].Id != 0 || q[0].Broker.Id != 0 || len(q[0].AcceptMessageTypes) != 4 ||
		q[0].Permission != pb.Permission_READ_WRITE || !proto.Equal(q[0].Broker.Endpoints, endpoints) {
		t.Fatalf("the route is %v", q)
	}
	a, err := p.QueryAssignment(p.ctx, p.assignmentRequest())
	want(t, p.status(a, err), pb.Code_OK)
	if len(a.Assignments) != 1 || !proto.Equal(a.Assignments[0].MessageQueue, r.MessageQueues[0]) {
		t.Fatalf("the assignments are %v", a.Assignments)
	}
	for range 2 { // the first must not create it
		want(t, p.on("missing", "g").route(), pb.Code_TOPIC_NOT_FOUND)
	}
	two := []*pb.Address{{Host: "a", Port: 1}, {Host: "b", Port: 1}}
	for _, tc := range []struct {
		language  string
		scheme    pb.AddressScheme
		addresses []*pb.Address
		want      pb.Code
	}{
		{"JAVA", pb.AddressScheme_IPv4, two, pb.Code_OK},
		{"JAVA", pb.AddressScheme_IPv4, nil, pb.Code_ILLEGAL_ACCESS_POINT},
		{"GO", pb.AddressScheme_IPv4, two, pb.Code_OK},
		{"GO", pb.AddressScheme_DOMAIN_NAME, two, pb.Code_ILLEGAL_ACCESS_POINT},
		{"RUST", pb.AddressScheme_IPv4, two[:1], pb.Code_OK},
		{"RUST", pb.AddressScheme_IPv4, two, pb.Code_ILLEGAL_ACCESS_POINT},
	} {
		request := &pb.QueryRouteRequest{Topic: p.topic,
			Endpoints: &pb.Endpoints{Scheme: tc.scheme, Addresses: tc.addresses}}
		if got := p.status(p.QueryRoute(p.with("x-mq-language", tc.language).ctx, request)); got.Code != tc.want {
			t.Errorf("%+v: %v", tc, got)
		}
	}
}

func TestMessage_ArrivesWholeThroughBothProtocols(t *testing.T) {
	b := start(t, nil)
	c, p := native(t, b.Addrs(), "", "jobs"), dial(t, b.addr, "")
	born := time.UnixMilli(1_700_000_000_123)
	sent := p.message("hello", inGroup("order-7"), tagged("paid"), func(s *pb.SystemProperties) {
		s.Keys, s.BornTimestamp, s.TraceContext = []string{"a", "b"}, timestamppb.New(born), new("00-trace")
	})
	sent.UserProperties = map[string]string{"région": "est", "empty": ""}
	for offset := range int64(2) {
		if r := p.trySend(sent); r.Status.Code != pb.Code_OK || r.Entries[0].Offset != offset ||
			r.Entries[0].MessageId != "id-hello" {
			t.Fatalf("send %d: %v", offset, r)
		}
	}

	got := p.expect("hello", 1)
	sys, expected := got.SystemProperties, proto.CloneOf(sent)
	e := expected.SystemProperties
	e.BodyDigest = &pb.Digest{Type: pb.DigestType_MD5, Checksum: "5D41402ABC4B2A76B9719D911017C592"}
	e.BodyEncoding, e.DeliveryAttempt, e.QueueOffset = pb.Encoding_IDENTITY, new(int32(1)), new(int64(0))
	e.InvisibleDuration = durationpb.New(time.Hour)
	e.QueueId, e.StoreTimestamp, e.ReceiptHandle = sys.QueueId, sys.StoreTimestamp, sys.ReceiptHandle
	if !proto.Equal(got, expected) || sys.StoreTimestamp.AsTime().Before(born) {
		t.Errorf("got %v, want %v", got, expected)
	}
	want(t, p.ack(got), pb.Code_OK)
	want(t, p.ack(got), pb.Code_INVALID_RECEIPT_HANDLE)

	k, err := c.NewConsumer(t.Context(), "jobs", "native", client.ConsumerOptions{})
	check(t, err)
	m := <-k.Messages()
	props := m.Properties()
	if headers := fmt.Sprintf("%s", props.Headers); string(m.Key) != "order-7" || props.Tag != "paid" ||
		props.ID != "id-hello" || !props.Time.Equal(born) ||
		headers != "[{empty } {région est} {rocketmq-key a} {rocketmq-key b} {rocketmq-trace-context 00-trace}]" {
		t.Errorf("a native consumer gets the key %q and %+v", m.Key, props)
	}
	settings, err := c.GroupSettings(t.Context(), "jobs", "workers")
	check(t, err)
	if string(settings) != `{"ordered":true,"retry":"rocketmq","shared":true}` {
		t.Errorf("the new group has the settings %s", settings)
	}
	for name, n := range map[string]int{
		"sent_messages_total": 2, "delivered_messages_total": 1, "acked_messages_total": 1, "receipts": 0,
		"connections": 1, "sessions": 3, // the third has asked the leader about the used receipt
	} {
		if got := b.metric(name); got != n {
			t.Errorf("%s is %d, want %d", name, got, n)
		}
	}
}

func TestMessage_FromANativeProducerIsValidProtobuf(t *testing.T) {
	b := start(t, nil)
	producer, err := native(t, b.Addrs(), "", "jobs").NewProducer(t.Context(), "jobs", client.ProducerOptions{})
	check(t, err)
	r, err := producer.Send(t.Context(), client.Record{Key: []byte{0xFF, 0}, Value: []byte{0xFE},
		Properties: client.Properties{
			Headers: []client.Header{{Name: "binary", Value: []byte{0xC3}}, {Name: "null"}},
			Time:    time.Date(20000, 1, 1, 0, 0, 0, 0, time.UTC),
		}})
	check(t, err)
	m := dial(t, b.addr, "").expect("\xFE", 1)
	if sys := m.SystemProperties; sys.GetMessageGroup() != "/wA=" ||
		fmt.Sprint(m.UserProperties) != "map[binary:ww== null:]" ||
		sys.MessageId != fmt.Sprint(r.Partition, "-1") || !sys.BornTimestamp.IsValid() {
		t.Errorf("got %v", m)
	}
}

func zipped(t *testing.T, m *pb.Message) *pb.Message {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(m.Body)
	check(t, w.Close())
	m.Body, m.SystemProperties.BodyEncoding = b.Bytes(), pb.Encoding_GZIP
	return m
}

func TestSend_TakesTheLargestBodyPlainOrCompressed(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p, body := dial(t, b.addr, ""), strings.Repeat("x", 4<<20)
	for _, m := range []*pb.Message{p.message(body), zipped(t, p.message(body))} {
		want(t, p.trySend(m).Status, pb.Code_OK)
		want(t, p.ack(p.expect(body, 1)), pb.Code_OK)
	}
}

func TestSend_RefusesAndStoresNothing(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs", "other")
	p, long := dial(t, b.addr, ""), strings.Repeat("x", 256)
	type sys = pb.SystemProperties
	one := func(changes ...func(*sys)) []*pb.Message { return []*pb.Message{p.message("m", changes...)} }
	at := func(d time.Duration) func(*sys) {
		return func(s *sys) { s.DeliveryTimestamp = timestamppb.New(time.Now().Add(d)) }
	}
	withProperty := func(name, value string) []*pb.Message {
		m := one()
		m[0].UserProperties = map[string]string{name: value}
		return m
	}
	sized := func(n int, changes ...func(*sys)) *pb.Message { return p.message(strings.Repeat("x", n), changes...) }
	truncated, spaced := zipped(t, sized(1000)), p.message("m")
	truncated.Body, spaced.Topic = truncated.Body[:len(truncated.Body)-4],
		&pb.Resource{ResourceNamespace: "n", Name: "jobs"}
	for code, requests := range map[pb.Code][][]*pb.Message{
		pb.Code_MESSAGE_BODY_TOO_LARGE: {
			{sized(4<<20 + 1)}, {sized(8 << 20)}, {sized(1<<20+1, transactional)}, {zipped(t, sized(4<<20+1))},
			{zipped(t, sized(3<<20)), zipped(t, sized(3<<20))},
		},
		pb.Code_MESSAGE_CORRUPTED:     {one(func(s *sys) { s.BodyEncoding = pb.Encoding_GZIP }), {truncated}},
		pb.Code_ILLEGAL_MESSAGE_GROUP: {one(inGroup(long)), append(one(), one(inGroup(long))...)},
		pb.Code_ILLEGAL_MESSAGE_TAG:   {one(tagged(long))},
		pb.Code_ILLEGAL_MESSAGE_ID:    {one(func(s *sys) { s.MessageId = long })},
		pb.Code_ILLEGAL_MESSAGE_PROPERTY_KEY: {withProperty("mortarmq-only-group", "g"),
			withProperty("rocketmq-key", "k")},
		pb.Code_MESSAGE_PROPERTIES_TOO_LARGE: {
			withProperty("p", strings.Repeat("x", 64<<10)),
			append(one(), withProperty("p", strings.Repeat("x", 64<<10))...),
		},
		pb.Code_ILLEGAL_DELIVERY_TIME: {
			one(at(41 * 24 * time.Hour)), one(func(s *sys) { s.DeliveryTimestamp = &timestamppb.Timestamp{Nanos: -1} }),
			one(func(s *sys) { s.DeliveryTimestamp = timestamppb.New(time.UnixMilli(time.Now().Unix())) }),
			one(func(s *sys) { s.DeliveryTimestamp = timestamppb.New(time.UnixMilli(time.Now().UnixMicro())) }),
			one(func(s *sys) { s.MessageType = pb.MessageType_DELAY }),
			withProperty("mortarmq-due-ms", "9000000000000"), withProperty("mortarmq-deliver-at-ms", "9000000000"),
		},
		pb.Code_MESSAGE_PROPERTY_CONFLICT_WITH_TYPE: {one(inGroup("k"), at(time.Second))},
		pb.Code_TOPIC_NOT_FOUND: {
			{p.on("missing", "g").message("m")}, {p.on("missing", "g").message("m", transactional)},
		},
		pb.Code_ILLEGAL_TOPIC: {
			{p.on("%DLQ%workers", "g").message("m")}, {p.on("$dlq.workers", "g").message("m")}, {{}},
		},
		pb.Code_UNSUPPORTED: {
			one(func(s *sys) { s.Priority = new(int32(0)) }), one(func(s *sys) { s.LiteTopic = new("l") }), {spaced},
			one(func(s *sys) { s.BodyEncoding = 9 }),
			one(transactional, func(s *sys) { s.OrphanedTransactionRecoveryDuration = durationpb.New(time.Hour) }),
		},
		pb.Code_BAD_REQUEST: {
			nil, slices.Repeat(one(), 1025), append(one(), p.on("other", "g").message("m")),
			append(one(transactional), one()...),
		},
	} {
		for i, messages := range requests {
			if got := p.trySend(messages...).Status; got.Code != code || got.Message == "" {
				t.Errorf("request %d: the status is %v, want %v", i, got, code)
			}
		}
	}
	want(t, p.with("x-mq-namespace", "n").route(), pb.Code_UNSUPPORTED)
	p.send("only")
	if n, err := b.Broker().Stored("jobs"); err != nil || n != 1 {
		t.Errorf("%d messages are stored: %v", n, err)
	}
}

func TestSend_FollowsATopicThatIsCreatedAgain(t *testing.T) {
	b := start(t, nil)
	c, p := native(t, b.Addrs(), "", "jobs"), dial(t, b.addr, "")
	p.send("old")
	want(t, p.ack(p.expect("old", 1)), pb.Code_OK)
	check(t, c.DeleteTopic(t.Context(), "jobs"))
	want(t, p.trySend(p.message("lost")).Status, pb.Code_TOPIC_NOT_FOUND)
	for p.pollStatus().Code != pb.Code_TOPIC_NOT_FOUND { // until the consumer has heard of it
	}
	native(t, b.Addrs(), "", "jobs")
	p.send("new")
	p.expect("new", 1)
}

func TestDelay_IsNotCutShort(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p, due := dial(t, b.addr, ""), time.Now().Add(700*time.Millisecond).Truncate(time.Millisecond)
	p.send("later", func(s *pb.SystemProperties) { s.DeliveryTimestamp = timestamppb.New(due) })
	sys := p.expect("later", 1).SystemProperties
	if time.Now().Before(due) || !sys.DeliveryTimestamp.AsTime().Equal(due) || sys.MessageType != pb.MessageType_DELAY {
		t.Errorf("at %v, due at %v: %v", time.Now(), due, sys)
	}
}

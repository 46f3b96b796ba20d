package rocketmq

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// quickRetries are the settings of a group whose messages fail quickly.
const quickRetries = `{"shared":true,"ordered":true,"retry":[10],"max_attempts":3}`

func TestInvisibleDuration_EndsInARetryUnlessItIsExtended(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p := dial(t, b.addr, "")
	p.send("job")
	request := p.receiveRequest(1)
	request.InvisibleDuration = durationpb.New(50 * time.Millisecond)
	expired := p.await(request)[0]
	m := p.expect("job", 2)
	want(t, p.ack(expired), pb.Code_INVALID_RECEIPT_HANDLE)
	want(t, p.hide(expired, time.Hour), pb.Code_INVALID_RECEIPT_HANDLE)
	want(t, p.hide(m, 13*time.Hour), pb.Code_ILLEGAL_INVISIBLE_TIME)

	began := time.Now()
	want(t, p.hide(m, 400*time.Millisecond), pb.Code_OK)
	m = p.expect("job", 3)
	if time.Since(began) < 400*time.Millisecond {
		t.Error("the message came back early")
	}
	want(t, p.hide(m, 2*time.Hour), pb.Code_OK)
	p.expectNothing()
	check(t, p.conn.Close())
	want(t, dial(t, b.addr, "").ack(m), pb.Code_OK) // the receipt outlives its connection
	if n := b.metric("invisible_timeouts_total"); n != 2 {
		t.Errorf("%d timeouts are counted", n)
	}
}

func TestReceive_KeepsTheOrderOfAKeyAndBlocksNoOther(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	one, two := dial(t, b.addr, "").pushing(), dial(t, b.addr, "")
	want(t, one.trySend(one.message("a1", inGroup("a")), one.message("a2", inGroup("a"))).Status, pb.Code_OK)
	a1 := one.await(one.receiveRequest(32))
	if len(a1) != 1 || string(a1[0].Body) != "a1" {
		t.Fatalf("got %v", a1)
	}
	one.send("b1", inGroup("b"))
	want(t, two.ack(two.expect("b1", 1)), pb.Code_OK)

	began := time.Now()
	want(t, one.hide(a1[0], 300*time.Millisecond), pb.Code_OK) // a push consumer's NACK
	want(t, one.ack(a1[0]), pb.Code_INVALID_RECEIPT_HANDLE)
	again := two.expect("a1", 2)
	if time.Since(began) < 300*time.Millisecond {
		t.Error("the retry came early")
	}
	one.expectNothing()
	want(t, two.ack(again), pb.Code_OK)
	one.expect("a2", 1)
}

func TestPush_ANackWithoutADelayFollowsTheGroupsSchedule(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", `{"shared":true,"retry":[3600000]}`)
	p := dial(t, b.addr, "")
	p.send("job")
	want(t, p.hide(p.expect("job", 1), 0), pb.Code_OK) // a simple consumer means it
	p = p.pushing()
	want(t, p.hide(p.expect("job", 2), 0), pb.Code_OK)
	p.expectNothing()
}

func TestReceive_HoldsNothingBackBetweenCalls(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	idle, busy := dial(t, b.addr, ""), dial(t, b.addr, "")
	status, _ := idle.poll(idle.receiveRequest(32))
	want(t, status, pb.Code_MESSAGE_NOT_FOUND)
	for i := range 20 {
		busy.send(fmt.Sprint(i))
		want(t, busy.ack(busy.expect(fmt.Sprint(i), 1)), pb.Code_OK)
	}
}

func TestReceive_EndsBeforeTheDeadlineWithoutAPollingTime(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p := dial(t, b.addr, "")
	p.expectNothing()
	request := p.receiveRequest(1)
	request.LongPollingTimeout = nil
	ctx, cancel := context.WithTimeout(p.ctx, 4*time.Second)
	defer cancel()
	p.ctx = ctx
	status, _ := p.poll(request)
	want(t, status, pb.Code_MESSAGE_NOT_FOUND)
}

func TestDeadLetters_AreServedAsTheOriginalMessages(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", quickRetries)
	p := dial(t, b.addr, "").pushing()
	letters := p.on("%DLQ%workers", "auditors")
	want(t, letters.route(), pb.Code_OK)
	letters.expectNothing()

	p.send("poison", tagged("t"))
	for attempt := range int32(3) {
		want(t, p.hide(p.expect("poison", attempt+1), 10*time.Millisecond), pb.Code_OK)
	}
	m := letters.expect("poison", 1)
	if sys := m.SystemProperties; m.Topic.Name != "%DLQ%workers" || sys.MessageId != "id-poison" ||
		sys.GetTag() != "t" ||
		sys.DeadLetterQueue.GetTopic() != "jobs" {
		t.Errorf("the dead letter is %v", m)
	}
	want(t, letters.ack(m), pb.Code_OK)

	p.send("rejected")
	m = p.expect("rejected", 1)
	want(t, p.forward(m), pb.Code_OK)
	want(t, p.forward(m), pb.Code_OK)
	letters.expect("rejected", 1)
	letters.expectNothing()
	p.expectNothing()
}

func TestPush_OnlyALostConnectionUsesAnAttempt(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", quickRetries)
	consumer := func() *peer { return dial(t, b.addr, "").pushing() }
	p := consumer()
	p.send("job")

	request := p.receiveRequest(1)
	request.AttemptId = new("missed")
	missed := p.await(request)[0]
	if again := p.await(request)[0]; again.SystemProperties.GetDeliveryAttempt() != 1 {
		t.Fatalf("after a response that the client missed: %v", again)
	}
	want(t, p.ack(missed), pb.Code_INVALID_RECEIPT_HANDLE)

	want(t, p.status(p.NotifyClientTermination(p.ctx, &pb.NotifyClientTerminationRequest{Group: p.group})), pb.Code_OK)
	check(t, p.conn.Close())
	consumer().expect("job", 1)

	b.Stop(0)
	b.Start()
	p = consumer()
	p.expect("job", 1)

	check(t, p.conn.Close())
	consumer().expect("job", 2)
	await.Equal(t, "one receipt is left", 1, func() int { return b.metric("receipts") })
}

func TestPush_AMessageThatKillsItsConsumersDiesAlone(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", quickRetries)
	sender := dial(t, b.addr, "")
	for _, body := range []string{"a", "b", "killer", "c", "d"} {
		sender.send(body)
	}
	kills := func(m *pb.Message) bool { return string(m.Body) == "killer" }
	for p, deaths, done := dial(t, b.addr, "").pushing(), 0, 0; deaths < 3 || done < 4; {
		if _, messages := p.poll(p.receiveRequest(32)); slices.ContainsFunc(messages, kills) {
			check(t, p.conn.Close())
			p, deaths = dial(t, b.addr, "").pushing(), deaths+1
		} else if len(messages) > 0 {
			want(t, p.ack(messages...), pb.Code_OK)
			done += len(messages)
		}
	}
	sender.on("%DLQ%workers", "auditors").expect("killer", 1)
}

func TestFilter_BelongsToTheGroup(t *testing.T) {
	b := start(t, nil)
	c, p := native(t, b.Addrs(), "", "jobs"), dial(t, b.addr, "")
	p.send("skipped", tagged("c"))
	p.send("untagged")
	p.send("wanted", tagged("b"))
	p.filter = " b||a || b"
	want(t, p.ack(p.expect("wanted", 1)), pb.Code_OK)
	p.expectNothing()
	for _, q := range []*peer{p, dial(t, b.addr, "")} { // a member, and a newcomer
		q.filter = "c"
		if got := q.pollStatus(); got.Code != pb.Code_ILLEGAL_FILTER_EXPRESSION ||
			!strings.Contains(got.Message, "groups update") {
			t.Errorf("with other tags: %v", got)
		}
	}
	check(t, c.UpdateGroup(t.Context(), "jobs", "workers", []byte(`{"tags":["c"]}`)))
	p.send("now wanted", tagged("c"))
	p.expect("now wanted", 1)
}

func TestReceive_Refusals(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "plain", "{}")
	p := dial(t, b.addr, "")
	type request = pb.ReceiveMessageRequest
	filter := func(text string) func(*request) { return func(r *request) { r.FilterExpression.Expression = text } }
	for code, changes := range map[pb.Code][]func(*request){
		pb.Code_ILLEGAL_FILTER_EXPRESSION: {
			func(r *request) {
				r.FilterExpression = &pb.FilterExpression{Type: pb.FilterType_SQL, Expression: "a > 1"}
			},
			filter("||"), filter("a || *"), filter("a\x01"), filter(strings.Repeat("x", 256)),
			filter(strings.Repeat("a||", 2000)),
		},
		pb.Code_ILLEGAL_INVISIBLE_TIME: {
			func(r *request) { r.InvisibleDuration = durationpb.New(12*time.Hour + 1) },
			func(r *request) { r.InvisibleDuration = nil },
		},
		pb.Code_UNSUPPORTED: {
			func(r *request) { r.Group = named("plain") },
			func(r *request) { r.Group = &pb.Resource{ResourceNamespace: "n", Name: "g"} },
		},
		pb.Code_ILLEGAL_CONSUMER_GROUP: {func(r *request) { r.Group = nil },
			func(r *request) { r.Group = named("a b") }},
		pb.Code_TOPIC_NOT_FOUND: {func(r *request) { r.MessageQueue.Topic = named("missing") }},
		pb.Code_ILLEGAL_TOPIC:   {func(r *request) { r.MessageQueue = nil }},
		pb.Code_BAD_REQUEST:     {func(r *request) { r.BatchSize = -1 }},
	} {
		for i, change := range changes {
			r := p.receiveRequest(1)
			change(r)
			if got, _ := p.poll(r); got.Code != code {
				t.Errorf("request %d: the status is %v, want %v", i, got, code)
			}
		}
	}
	if groups, err := b.Broker().Groups(); err != nil || len(groups) != 1 {
		t.Errorf("the groups are %v: %v", groups, err)
	}
}

func TestReceive_StopsAtTheLimitOfReceipts(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p := dial(t, b.addr, "")
	for range 5 {
		want(t, p.trySend(slices.Repeat([]*pb.Message{p.message("m")}, 1000)...).Status, pb.Code_OK)
	}
	var held []*pb.Message
	for len(held) < 4096 {
		held = append(held, p.await(p.receiveRequest(1000))...)
	}
	want(t, p.pollStatus(), pb.Code_TOO_MANY_REQUESTS)
	if len(held) != 4096 {
		t.Errorf("the consumer holds %d messages", len(held))
	}
	want(t, p.ack(held[:1000]...), pb.Code_OK)
	want(t, p.ack(held[999:1001]...), pb.Code_MULTIPLE_RESULTS)
	want(t, p.on("jobs", "others").ack(held[1001]), pb.Code_INVALID_RECEIPT_HANDLE)
	p.expect("m", 1)
}

func TestTelemetry_CompletesTheSettings(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "quick", quickRetries)
	p := dial(t, b.addr, "")
	_, command := p.telemetry(p.producerSettings())
	if s := command.GetSettings(); s.GetPublishing().GetMaxBodySize() != 4<<20 || s.BackoffPolicy.MaxAttempts != 7 ||
		s.BackoffPolicy.GetExponentialBackoff() == nil {
		t.Errorf("a producer gets %v", command)
	}
	for group, schedule := range map[string]string{"new": "17 16 10s", "quick": "3 1 10ms"} {
		_, command := p.telemetry(p.on("jobs", group).consumerSettings(pb.ClientType_PUSH_CONSUMER))
		sub, retry := command.GetSettings().GetSubscription(), command.GetSettings().GetBackoffPolicy()
		delays := retry.GetCustomizedBackoff().GetNext()
		if sub.Fifo == nil || *sub.Fifo || sub.GetReceiveBatchSize() != 32 ||
			sub.LongPollingTimeout.GetSeconds() != 20 ||
			fmt.Sprint(retry.MaxAttempts, len(delays), delays[0].AsDuration()) != schedule {
			t.Errorf("a push consumer in group %s gets %v", group, command)
		}
	}
	node := p.producerSettings()
	node.UserAgent = &pb.UA{Language: pb.Language_NODE_JS}
	stream, _ := p.telemetry(node)
	if again, err := stream.Recv(); again.GetSettings() == nil {
		t.Errorf("a Node.js client gets %v, %v instead of its settings again", again, err)
	}
	_, command = p.telemetry(p.consumerSettings(pb.ClientType_LITE_PUSH_CONSUMER))
	want(t, command.Status, pb.Code_UNSUPPORTED)
}

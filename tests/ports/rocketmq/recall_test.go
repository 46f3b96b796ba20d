package rocketmq

import (
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
)

func dueIn(d time.Duration) func(*pb.SystemProperties) {
	return func(s *pb.SystemProperties) {
		s.DeliveryTimestamp, s.MessageType = timestamppb.New(time.Now().Add(d)), pb.MessageType_DELAY
	}
}

func (p *peer) recall(handle string) *pb.RecallMessageResponse {
	p.t.Helper()
	r, err := p.RecallMessage(p.ctx, &pb.RecallMessageRequest{Topic: p.topic, RecallHandle: handle})
	check(p.t, err)
	return r
}

// reminders creates a topic with one partition and a work queue, and returns what gets its first message's state.
func reminders(t *testing.T, c *client.Client, topic string) (state func() string) {
	_, err := c.Declare(t.Context(), topic, client.DeclareOptions{Partitions: 1})
	check(t, err)
	declareGroup(t, c, topic, "workers", `{"shared":true}`)
	return func() string {
		trace, err := c.Trace(t.Context(), topic, 0, 1, client.TraceOptions{})
		check(t, err)
		return trace.Groups[0].State.String()
	}
}

func TestRecall_CancelsADelayedMessageThroughAnyNode(t *testing.T) {
	t.Parallel()
	cluster, addrs := startCluster(t, map[string]any{})
	cluster.AwaitFeatures()
	state := reminders(t, native(t, cluster.Addrs(), ""), "jobs")
	handle := dial(t, addrs[0], "").send("reminder", dueIn(time.Hour)).RecallHandle
	for _, addr := range addrs {
		r := dial(t, addr, "").recall(handle)
		want(t, r.Status, pb.Code_OK)
		if r.MessageId != "id-reminder" || state() != "cancelled" {
			t.Errorf("the response is %v, and the message is %s", r, state())
		}
	}
}

func TestRecall_RefusesOtherHandlesAndDueMessages(t *testing.T) {
	b, _ := startWithUsers(t)
	c, p := native(t, b.Addrs(), "root", "other"), dial(t, b.addr, "publisher")
	refused := func(p *peer, handle, text string) {
		t.Helper()
		if s := p.recall(handle).Status; s.Code != pb.Code_INTERNAL_SERVER_ERROR || !strings.Contains(s.Message, text) {
			t.Errorf("the status is %v, want a refusal with %q", s, text)
		}
	}
	reminders(t, c, "jobs")
	old := p.send("old", dueIn(time.Hour)).RecallHandle
	for _, handle := range []string{"", "!", "e30", old[:len(old)/2], strings.Repeat("A", 1<<20)} {
		refused(p, handle, "not a recall handle")
	}
	refused(dial(t, b.addr, "root").on("other", "g"), old, "not a recall handle")
	if p.send("plain").RecallHandle != "" || p.send("overdue", dueIn(-time.Minute)).RecallHandle != "" {
		t.Error("a message without a delay has a handle")
	}
	var brief string
	for brief == "" { // a slow send arrives after the delivery time
		brief = p.send("brief", dueIn(200*time.Millisecond)).RecallHandle
	}
	time.Sleep(300 * time.Millisecond)
	refused(p, brief, "due already")

	check(t, c.DeleteTopic(t.Context(), "jobs"))
	want(t, p.recall(old).Status, pb.Code_TOPIC_NOT_FOUND)
	state := reminders(t, c, "jobs")
	successor := dial(t, b.addr, "root").send("successor", dueIn(time.Hour)).RecallHandle
	refused(p, old, "")
	if got := state(); got != "delayed" {
		t.Errorf("an old handle has left the message at its position %s", got)
	}
	want(t, p.recall(successor).Status, pb.Code_OK)
}

func TestRecall_LeavesNoCopyOfAResentMessage(t *testing.T) {
	b := start(t, nil)
	c := native(t, b.Addrs(), "")
	_, err := c.Declare(t.Context(), "reminders", client.DeclareOptions{Partitions: 4})
	check(t, err)
	declareGroup(t, c, "reminders", "workers", `{"shared":true}`)
	connect := func() *peer { return dial(t, b.addr, "").on("reminders", "workers") }
	p := connect()
	m := p.message("reminder", dueIn(time.Hour))
	p.trySend(m)
	p.trySend(m)
	b.Stop(0)
	b.Start()
	p = connect()
	want(t, p.recall(p.trySend(m).Entries[0].RecallHandle).Status, pb.Code_OK)
	want(t, p.trySend(m).Status, pb.Code_OK) // an attempt that was delayed on its way

	// These have the same id but are no resends. The last is too large to be recognized.
	for _, body := range []string{"another job", strings.Repeat("x", 2<<20)} {
		m.Body = []byte(body)
		want(t, p.trySend(m).Status, pb.Code_OK)
	}
	page, err := admin.New(c).Delayed(t.Context(), "reminders", "workers", admin.DelayedOptions{ValueBytes: 8})
	check(t, err)
	isRecalled := func(m admin.DelayedMessage) bool { return string(m.Value) == "reminder" }
	if len(page.Delayed) != 2 || slices.ContainsFunc(page.Delayed, isRecalled) {
		t.Errorf("the messages that wait are %+v", page.Delayed)
	}
}

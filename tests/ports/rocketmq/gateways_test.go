package rocketmq

import (
	"bytes"
	"compress/zlib"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

type httpResult struct {
	status   int
	Detail   string
	Messages []struct {
		Receipt  string
		Sequence int
		Attempt  int
	}
}

// post calls the HTTP API below /topics/. Any goroutine may use it.
func post(t *testing.T, addr, token, path, body string) (result httpResult) {
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/api/v1/topics/"+path,
		strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	r, err := http.DefaultClient.Do(request)
	if err == nil {
		defer r.Body.Close()
		result.status, err = r.StatusCode, json.NewDecoder(r.Body).Decode(&result)
	}
	if err != nil {
		t.Error(err)
	}
	return result
}

// holdOverHTTP receives one job and returns the body of its ACK.
func holdOverHTTP(t *testing.T, addr string) string {
	t.Helper()
	r := post(t, addr, "", "jobs/groups/workers/receive?wait_ms=30000&lease_ms=3600000", "")
	if len(r.Messages) != 1 {
		t.Fatalf("got %+v", r)
	}
	return fmt.Sprintf(`{"receipts":[%q]}`, r.Messages[0].Receipt)
}

// tryPoll is poll for a response that may fail. Any goroutine may use it.
func (p *peer) tryPoll(request *pb.ReceiveMessageRequest) (status *pb.Status, messages []*pb.Message, err error) {
	stream, err := p.ReceiveMessage(p.ctx, request)
	for err == nil {
		var r *pb.ReceiveMessageResponse
		if r, err = stream.Recv(); r.GetStatus() != nil {
			status = r.GetStatus()
		} else if r.GetMessage() != nil {
			messages = append(messages, r.GetMessage())
		}
	}
	if errors.Is(err, io.EOF) {
		return status, messages, nil
	}
	return nil, nil, err
}

func TestCluster_TheDeathOfAGatewayUsesNoAttempt(t *testing.T) {
	t.Parallel()
	c, addrs := startCluster(t, map[string]any{})
	c.AwaitFeatures()
	declareGroup(t, native(t, c.Addrs(), "", "jobs"), "jobs", "workers", `{"shared":true,"max_attempts":1}`)
	follower, p := (c.Leader()+1)%3, dial(t, addrs[c.Leader()], "")
	for range 3 {
		p.send("job")
	}
	dial(t, addrs[follower], "").expect("job", 1)
	dial(t, addrs[follower], "").pushing().expect("job", 1)
	holdOverHTTP(t, c.Node(follower).AdminAddr)
	c.Node(follower).Kill()
	for range 3 {
		p.expect("job", 1)
	}
}

func TestCluster_KeysStayHeldThroughTransfers(t *testing.T) {
	t.Parallel()
	c, addrs := startCluster(t, map[string]any{})
	c.AwaitFeatures()
	admin := native(t, c.Addrs(), "", "jobs")
	declareGroup(t, admin, "jobs", "workers", `{"shared":true,"ordered":true,"max_attempts":1}`)
	busy, idle := dial(t, addrs[0], "").pushing(), dial(t, addrs[1], "").pushing()
	const keys = 30
	for _, body := range []string{"first", "second"} {
		for key := range keys {
			busy.send(body, inGroup(strconv.Itoa(key)))
		}
	}
	overHTTP, inGo := holdOverHTTP(t, c.Node(2).AdminAddr), make([]*client.Message, 1)
	worker, err := admin.NewConsumer(busy.ctx, "jobs", "workers", client.ConsumerOptions{})
	check(t, err)
	_, err = worker.Receive(busy.ctx, inGo)
	check(t, err)
	var held []*pb.Message
	for len(held) < keys-2 {
		held = append(held, busy.await(busy.receiveRequest(keys))...)
	}
	idle.expectNothing()
	for range 3 {
		c.AwaitHealthy()
		c.Transfer((c.Leader() + 1) % 3)
		want(t, busy.ack(held[0]), pb.Code_OK)
		held = held[1:]
		want(t, idle.ack(idle.expect("second", 1)), pb.Code_OK)
		idle.expectNothing()
	}
	want(t, busy.ack(held...), pb.Code_OK)
	check(t, inGo[0].AckSync(busy.ctx))
	if r := post(t, c.Node(2).AdminAddr, "", "jobs/groups/workers/ack", overHTTP); r.status != http.StatusOK {
		t.Fatalf("the HTTP receipt: %+v", r)
	}
	for range keys - 3 {
		busy.expect("second", 1)
	}
}

func TestReceive_AMessageThatTheClientCannotTakeDiesAlone(t *testing.T) {
	b := start(t, nil)
	for _, limit := range []int{4 << 20, 1 << 20} {
		name := fmt.Sprint("limit", limit)
		declareGroup(t, native(t, b.Addrs(), "", name), name, name, quickRetries)
		p := dial(t, b.addr, "", grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(limit)),
			grpc.WithStaticStreamWindowSize(64<<10)).on(name, name)
		large := strings.Repeat("x", limit)
		p.send(large, inGroup("0"))
		for i := range 95 {
			p.send("small", inGroup(strconv.Itoa(i)))
		}
		for done := 0; done < 95; {
			check(t, p.ctx.Err())
			_, messages, _ := p.tryPoll(p.receiveRequest(32))
			for _, m := range messages {
				if done++; m.SystemProperties.GetDeliveryAttempt() != 1 {
					t.Fatalf("a small message has used an attempt: %v", m)
				}
				want(t, p.ack(m), pb.Code_OK)
			}
		}
		letters := dial(t, b.addr, "").on("%DLQ%"+name, "auditors")
		again := p.message("again")
		again.UserProperties = letters.expect(large, 1).UserProperties
		if len(again.UserProperties) == 0 {
			t.Error("the dead letter does not say why")
		}
		letters.expectNothing()
		want(t, p.trySend(again).Status, pb.Code_OK)
	}
}

func TestInvisibleDuration_TheLastAttemptIsDeliveredAlone(t *testing.T) {
	b := start(t, nil)
	declareGroup(t, native(t, b.Addrs(), "", "jobs"), "jobs", "workers", `{"shared":true,"max_attempts":2}`)
	p := dial(t, b.addr, "")
	var held []*pb.Message
	for range 4 {
		p.send("job")
		held = append(held, p.expect("job", 1))
	}
	for _, m := range held {
		want(t, p.hide(m, time.Millisecond), pb.Code_OK)
	}
	request := p.receiveRequest(32)
	request.LongPollingTimeout = durationpb.New(time.Minute)
	for range held {
		messages := p.await(request)
		if len(messages) != 1 {
			t.Fatalf("%d messages share their last attempt", len(messages))
		}
		want(t, p.ack(messages...), pb.Code_OK)
	}
}

func TestSend_ANewClientUsesAddedPartitions(t *testing.T) {
	b := start(t, nil)
	admin := native(t, b.Addrs(), "", "jobs")
	for _, partitions := range []uint16{2, 7} {
		_, err := admin.GrowTopic(t.Context(), "jobs", partitions, client.GrowOptions{})
		check(t, err)
		p := dial(t, b.addr, "")
		for _, key := range []string{"a", "b", "c", "d"} {
			p.send(key, inGroup(key))
			want(t, p.end(p.send(key, inGroup(key), transactional).TransactionId, commit), pb.Code_OK)
			for range 2 {
				m := p.expect(key, 1)
				if got := m.SystemProperties.QueueId; got != int32(protocol.Route([]byte(key), partitions)) {
					t.Errorf("key %s is in partition %d of %d", key, got, partitions)
				}
				want(t, p.ack(m), pb.Code_OK)
			}
		}
	}
}

// startWithQuota starts a broker with the topic "jobs" and the user "u".
func startWithQuota(t *testing.T, bytesPerSecond int) *broker {
	path := filepath.Join(t.TempDir(), "auth.json")
	check(t, os.WriteFile(path, fmt.Appendf(nil, `{"users":[{"name":"u","token_digests":["%x"],"publish":["*"],
		"consume":["*"],"admin":["*"],"publish_bytes_per_second":%d}]}`,
		sha256.Sum256([]byte("u")), bytesPerSecond), 0o600))
	b := start(t, site.Config{"auth_file": path})
	native(t, b.Addrs(), "u", "jobs")
	return b
}

func TestSend_OverAQuotaIsRefusedAndNeverStored(t *testing.T) {
	b := startWithQuota(t, 100_000)
	p, body, stored := dial(t, b.addr, "u"), strings.Repeat("x", 100_000), int64(0)
	for p.trySend(p.message(body, transactional)).Status.Code != pb.Code_TOO_MANY_REQUESTS {
	}
	for {
		r := p.trySend(p.message(body, inGroup("k")), p.message(body, inGroup("k")))
		if r.Status.Code == pb.Code_TOO_MANY_REQUESTS {
			break
		}
		want(t, r.Status, pb.Code_OK)
		stored += 2
	}
	for range 2 { // HTTP waits for the quota
		r := post(t, b.Broker().AdminAddr, "u", "jobs/messages", `{"messages":[{"key":"k","value":"`+body+`"}]}`)
		if stored++; r.status != http.StatusOK {
			t.Fatalf("got %+v", r)
		}
	}
	// The quota admits only the start of this request. The rest must follow.
	m := p.message(body, inGroup("k"))
	r := p.trySend(m, m, m)
	for ; r.Status.Code == pb.Code_TOO_MANY_REQUESTS; r = p.trySend(m, m, m) {
		time.Sleep(50 * time.Millisecond)
	}
	want(t, r.Status, pb.Code_OK)
	for i, e := range r.Entries {
		if e.Offset != stored+int64(i) {
			t.Errorf("after %d confirmed messages, message %d has the offset %d", stored, i, e.Offset)
		}
	}
}

func TestSend_TakesWhatTheCppClientSends(t *testing.T) {
	b, _ := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	p, body := dial(t, b.addr, "root/cn-hangzhou/RocketMQ"), strings.Repeat("x", 4<<20)
	var compressed bytes.Buffer
	w, m := zlib.NewWriter(&compressed), p.message(body)
	_, _ = w.Write(m.Body)
	check(t, w.Close())
	m.Body, m.SystemProperties.BodyEncoding = compressed.Bytes(), pb.Encoding_GZIP
	want(t, p.trySend(m).Status, pb.Code_OK)
	p.expect(body, 1)
}

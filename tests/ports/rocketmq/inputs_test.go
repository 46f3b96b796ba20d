package rocketmq

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// rawConn writes HTTP/2 frames that no gRPC client would.
type rawConn struct {
	net.Conn
	t      *testing.T
	frames *http2.Framer
	stream uint32
}

func dialRaw(t *testing.T, addr string) *rawConn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	check(t, conn.SetDeadline(time.Now().Add(await.Limit)))
	c := &rawConn{Conn: conn, t: t, frames: http2.NewFramer(conn, conn)}
	_, _ = io.WriteString(conn, http2.ClientPreface) // the next read reports a failure
	_ = c.frames.WriteSettings()
	return c
}

// send starts a SendMessage whose body is a gRPC prefix and up to a stream window of bytes.
func (c *rawConn) send(token string, flag byte, length int, body []byte, end bool) error {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, h := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":authority", "test"},
		{":path", "/apache.rocketmq.v2.MessagingService/SendMessage"}, {"content-type", "application/grpc"},
		{"authorization", "Credential=" + token},
	} {
		_ = encoder.WriteField(hpack.HeaderField{Name: h[0], Value: h[1], Sensitive: true})
	}
	c.stream = (c.stream + 1) | 1
	err := c.frames.WriteHeaders(http2.HeadersFrameParam{StreamID: c.stream, BlockFragment: block.Bytes(),
		EndHeaders: true})
	rest := append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(length)), body...)
	for len(rest) > 0 && err == nil {
		n := min(len(rest), 16<<10)
		err, rest = c.frames.WriteData(c.stream, end && n == len(rest), rest[:n]), rest[n:]
	}
	return err
}

// status returns that of the next response.
func (c *rawConn) status() *pb.Status {
	c.t.Helper()
	for {
		frame, err := c.frames.ReadFrame()
		check(c.t, err)
		if data, ok := frame.(*http2.DataFrame); ok {
			var r pb.SendMessageResponse
			check(c.t, proto.Unmarshal(data.Data()[5:], &r))
			return r.Status
		}
	}
}

func awaitClose(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the connection stays open")
	}
}

// watchMemory returns a function that fails the test if the broker's peak has grown by more than limit.
func watchMemory(t *testing.T, b *broker, limit int64) func() {
	before, err := b.Broker().Usage()
	check(t, err)
	return func() {
		t.Helper()
		after, err := b.Broker().Usage()
		check(t, err)
		grown := after.PeakRSS - before.PeakRSS
		t.Logf("the broker grew by %d MiB", grown>>20)
		if grown > limit && !site.Race() {
			t.Errorf("that is more than %d MiB", limit>>20)
		}
	}
}

func TestInput_BadRequestsAreRefusedWithoutWaitingForTheirBytes(t *testing.T) {
	b, _ := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	defer watchMemory(t, b, 96<<20)()
	c := dialRaw(t, b.addr)
	for _, tc := range []struct {
		token  string
		flag   byte
		length int
		body   string
		end    bool
		want   pb.Code
	}{
		{"wrong", 0, 4 << 20, "", false, pb.Code_UNAUTHORIZED},
		{"wrong", 1, 1<<32 - 1, "\xFF", false, pb.Code_UNAUTHORIZED},
		{"root", 0, 1<<32 - 1, "", false, pb.Code_MESSAGE_BODY_TOO_LARGE},
		{"root", 1, 100, "", false, pb.Code_BAD_REQUEST},
		{"root", 0, 3, "\xFF\xFF\xFF", false, pb.Code_BAD_REQUEST},
		{"root", 0, 7, "\x0A\x05\x0A\x03\x12\x01\xFF", false, pb.Code_BAD_REQUEST},    // a name that is not UTF-8
		{"root", 0, 60000, strings.Repeat("\x7B", 60000), false, pb.Code_BAD_REQUEST}, // nested groups
		{"root", 0, 100, "short", true, pb.Code_BAD_REQUEST},
	} {
		check(t, c.send(tc.token, tc.flag, tc.length, []byte(tc.body), tc.end))
		if got := c.status(); got.Code != tc.want {
			t.Errorf("%.100v: the status is %v", tc, got)
		}
	}

	p := dial(t, b.addr, "root")
	request := &pb.SendMessageRequest{Messages: []*pb.Message{p.message("m")}}
	if _, err := p.SendMessage(p.ctx, request, grpc.UseCompressor(gzip.Name)); status.Code(err) != codes.Unimplemented {
		t.Errorf("with gRPC compression: %v", err)
	}
	if _, err := p.SendMessage(p.with("x", strings.Repeat("x", 1<<20)).ctx, request); err == nil {
		t.Error("a header of 1 MiB was accepted")
	}
	request.Messages[0].ProtoReflect().SetUnknown(bytes.Repeat([]byte{0x12, 0}, 2<<20)) // empty properties
	want(t, p.status(p.SendMessage(p.ctx, request)), pb.Code_PAYLOAD_TOO_LARGE)
	bomb := zipped(t, p.message(strings.Repeat("x", 1<<20)))
	bomb.Body = bytes.Repeat(bomb.Body, 2048) // 2 GiB
	want(t, p.trySend(bomb).Status, pb.Code_MESSAGE_BODY_TOO_LARGE)
	p.send("still served")
}

func TestInput_ConcurrentBombsTakeNoMemory(t *testing.T) {
	b := start(t, nil)
	native(t, b.Addrs(), "", "jobs")
	p := dial(t, b.addr, "")
	p.send("first")
	defer watchMemory(t, b, 64<<20)()
	bomb := zipped(t, p.message(strings.Repeat("x", 5<<20)))
	var calls sync.WaitGroup
	for range 64 {
		calls.Go(func() {
			r, err := p.SendMessage(p.ctx, &pb.SendMessageRequest{Messages: []*pb.Message{bomb}})
			if r.GetStatus().GetCode() != pb.Code_MESSAGE_BODY_TOO_LARGE {
				t.Errorf("got %v, %v", r, err)
			}
		})
	}
	calls.Wait()
}

func TestInput_AUserCannotTakeAllRequestMemory(t *testing.T) {
	b, _ := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	c := dialRaw(t, b.addr)
	for range 33 { // half of 256 MiB, and one more
		check(t, c.send("publisher", 0, 4<<20, nil, false))
	}
	want(t, c.status(), pb.Code_TOO_MANY_REQUESTS)
	dial(t, b.addr, "root").send("another user")
	want(t, dial(t, b.addr, "publisher").route(), pb.Code_OK) // small calls other than sends go on
	// The client is alive until its uploads time out.
	for frame, err := c.frames.ReadFrame(); err == nil; frame, err = c.frames.ReadFrame() {
		if ping, ok := frame.(*http2.PingFrame); ok {
			_ = c.frames.WritePing(true, ping.Data)
		}
	}
	p := dial(t, b.addr, "publisher")
	await.Equal(t, "the memory is free", pb.Code_OK, func() pb.Code {
		return p.trySend(p.message("m")).Status.Code
	})
}

func TestInput_UnreadResponsesAreBounded(t *testing.T) {
	b, _ := startWithUsers(t)
	declareGroup(t, native(t, b.Addrs(), "root", "jobs"), "jobs", "workers", `{"shared":true,"max_attempts":100}`)
	body := strings.Repeat("x", 4<<20)
	p := dial(t, b.addr, "root")
	p.send(body)

	// Each receipt expires at once, so the one message fills response after response.
	stalled := dial(t, b.addr, "root", grpc.WithStaticStreamWindowSize(64<<10))
	request := stalled.receiveRequest(1)
	request.InvisibleDuration = durationpb.New(time.Millisecond)
	unread := 0
	for status := new(pb.Status); status.Code != pb.Code_TOO_MANY_REQUESTS; {
		stream, err := stalled.ReceiveMessage(stalled.ctx, request)
		check(t, err)
		if status = stalled.status(stream.Recv()); status.Code == pb.Code_OK {
			unread++
		}
		if unread > 32 { // half of 256 MiB
			t.Fatalf("the node holds %d unread responses", unread)
		}
	}

	check(t, stalled.conn.Close())
	var got []*pb.Message
	await.Equal(t, "the memory is free", pb.Code_OK, func() pb.Code {
		var status *pb.Status
		status, got = p.poll(p.receiveRequest(1))
		return status.GetCode()
	})
	if attempt := int(got[0].SystemProperties.GetDeliveryAttempt()); string(got[0].Body) != body || attempt > unread+1 {
		t.Errorf("after %d responses and a refusal, %d bytes arrive on attempt %d", unread, len(got[0].Body), attempt)
	}
}

func TestInput_ConnectionsThatReadNothingAreClosed(t *testing.T) {
	b, _ := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	p := dial(t, b.addr, "root")
	long := strings.Repeat("x", 520<<10) // its buffer has 1 MiB
	want(t, p.status(p.QueryRoute(p.ctx, &pb.QueryRouteRequest{
		Topic: p.topic, Endpoints: &pb.Endpoints{Addresses: []*pb.Address{{Host: long}}},
	})), pb.Code_ILLEGAL_ACCESS_POINT)
	echoed := &pb.ChangeInvisibleDurationRequest{Topic: p.topic, Group: p.group, ReceiptHandle: long}
	for range 150 { // more than a user's share, which does not matter if it is read
		want(t, p.status(p.ChangeInvisibleDuration(p.ctx, echoed)), pb.Code_INVALID_RECEIPT_HANDLE)
	}

	// leaveUnread makes calls that take 1 MiB each, and reports whether their connection survives.
	leaveUnread := func(q *peer, calls int) bool {
		var first grpc.ClientStream
		for range calls {
			stream, err := q.conn.NewStream(q.ctx, &grpc.StreamDesc{ServerStreams: true},
				"/apache.rocketmq.v2.MessagingService/ChangeInvisibleDuration")
			check(t, err)
			_ = stream.SendMsg(echoed) // it fails if the connection is closed
			if header, _ := stream.Header(); header == nil {
				return false
			}
			first = cmp.Or(first, stream)
		}
		return first.Context().Err() == nil
	}
	stalled := func() *peer { return dial(t, b.addr, "root", grpc.WithStaticStreamWindowSize(64<<10)) }
	if leaveUnread(stalled(), 70) {
		t.Error("one connection holds 70 MiB")
	}
	for range 2 {
		if !leaveUnread(stalled(), 60) {
			t.Error("a closed connection still counts, or one was closed within the limits")
		}
	}
	if leaveUnread(stalled(), 20) {
		t.Error("one user holds 140 MiB")
	}
	p.send("still served")
}

func TestInput_ConnectionsWithoutATokenAreBounded(t *testing.T) {
	b, _ := startWithUsers(t)
	native(t, b.Addrs(), "root", "jobs")
	member := dial(t, b.addr, "root")
	member.send("before")
	defer watchMemory(t, b, 192<<20)()

	var floods sync.WaitGroup
	for range 16 {
		c := dialRaw(t, b.addr)
		floods.Go(func() { // 60 MiB, unless it is cut off
			for i := 0; i < 1000 && c.send("wrong", 0, 4<<20, make([]byte, 60<<10), false) == nil; i++ {
			}
		})
		awaitClose(t, c)
	}
	floods.Wait()

	guesser, before := dialRaw(t, b.addr), b.metric("auth_failures_total")
	for range 100 {
		_ = guesser.send("guess", 0, 0, nil, true)
	}
	awaitClose(t, guesser)
	if b.metric("auth_failures_total") != before+8 {
		t.Errorf("one connection had %d guesses", b.metric("auth_failures_total")-before)
	}

	oldest := dialRaw(t, b.addr)
	for range 600 {
		_ = dialRaw(t, b.addr).send("wrong", 0, 4<<20, make([]byte, 60<<10), false)
	}
	awaitClose(t, oldest)
	if n := b.metric("connections"); n > 512+1 {
		t.Errorf("%d connections are open", n)
	}
	member.send("during")
	dial(t, b.addr, "root").send("a newcomer")
}

func TestInput_ARemotingClientIsNamedInTheLog(t *testing.T) {
	b := start(t, nil)
	conn, err := net.Dial("tcp", b.addr)
	check(t, err)
	defer conn.Close()
	check(t, conn.SetDeadline(time.Now().Add(await.Limit)))
	_, err = conn.Write([]byte("\x00\x00\x00\x10\x00\x00\x00\x0c{\"code\":105}"))
	check(t, err)
	awaitClose(t, conn)
	await.True(t, "the log has the reason", func() bool {
		return strings.Contains(b.Broker().Log(), "remoting protocol")
	})
}

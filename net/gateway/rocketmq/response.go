package rocketmq

import (
	"errors"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/net/gateway"
)

// A handler returns as soon as gRPC has queued its last response. The response and the call's state then stay in memory
// for as long as the client does not read, so they are charged until gRPC frees the response's buffer.
const (
	// maxUnreadBytes bounds them on a node. One user gets half.
	maxUnreadBytes = 256 << 20
	// maxConnUnreadBytes bounds them on one connection.
	maxConnUnreadBytes = 64 << 20
	// spareUnreadBytes is what a connection may have beyond its user's share, so that one that reads is still served.
	spareUnreadBytes = 128 << 10
	// callBytes is about what gRPC keeps of a call, apart from its headers.
	callBytes = 4 << 10
	// minResponseBuffer is above the size up to which gRPC does not give a buffer back.
	minResponseBuffer = 2 << 10
)

// buffers wastes at most half of a buffer. gRPC's own pool has no size between 32 KiB and 1 MiB.
var buffers = func() mem.BufferPool {
	var sizes []int
	for size := minResponseBuffer; size <= 2*maxBodyBytes; size *= 2 {
		sizes = append(sizes, size)
	}
	return mem.NewTieredBufferPool(sizes...)
}()

var errUnread = errors.New("the client leaves too many responses unread")

// unread accounts for the responses of one connection that have not been written.
type unread struct {
	shares *connlimit.Shares // the node's
	// responses counts the same bytes, so that receives get fewer messages long before a connection is closed.
	responses *gateway.Budget

	mu           sync.Mutex
	byUser       map[string]int // what is held of shares
	total, spare int
	closed       bool
}

// charge is one response's part of an unread. As the pool of the response's buffer, it learns when that is freed.
type charge struct {
	mem.BufferPool
	account *unread
	user    string
	bytes   int
	spare   bool
}

// add returns nil if the connection is at a limit or closed.
func (u *unread) add(user string, n int) *charge {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.closed || u.total+n > maxConnUnreadBytes {
		return nil
	}
	_, shared := u.shares.AcquireN(user, n, maxUnreadBytes)
	switch {
	case shared:
		u.byUser[user] += n
		u.responses.Add(user, n)
	case u.spare+n <= spareUnreadBytes:
		u.spare += n
	default:
		return nil
	}
	u.total += n
	return &charge{buffers, u, user, n, !shared}
}

// close ends all charges, because gRPC does not free every buffer of a connection that has ended.
func (u *unread) close() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.closed = true
	for user, n := range u.byUser {
		u.shares.ReleaseN(user, n)
		u.responses.Add(user, -n)
	}
}

// Put implements mem.BufferPool.
func (c *charge) Put(b *[]byte) {
	c.BufferPool.Put(b)
	u := c.account
	u.mu.Lock()
	defer u.mu.Unlock()
	switch u.total -= c.bytes; {
	case u.closed:
	case c.spare:
		u.spare -= c.bytes
	default:
		u.byUser[c.user] -= c.bytes
		u.shares.ReleaseN(c.user, c.bytes)
		u.responses.Add(c.user, -c.bytes)
	}
}

// send queues a response, and charges it and extra bytes until it is written. At a limit it closes the connection,
// since a refusal would be one more unread response.
func (c *call) send(response proto.Message, extra int) error {
	b, err := encode(response)
	if err != nil {
		return status.Errorf(codes.Internal, "encoding the response: %v", err)
	}
	paid := c.conn.unread.add(c.User(), cap(*b)+extra+callBytes+c.headerBytes)
	if paid == nil {
		buffers.Put(b)
		c.conn.drop(errUnread)
		return status.Errorf(codes.ResourceExhausted, "%v", errUnread)
	}
	return c.stream.SendMsg(mem.NewBuffer(b, paid))
}

// encode returns m in one of buffers.
func encode(m proto.Message) (b *[]byte, err error) {
	b = buffers.Get(proto.Size(m))
	*b, err = proto.MarshalOptions{UseCachedSize: true}.MarshalAppend((*b)[:0], m)
	return b, err
}

// codec is gRPC's for protobuf, but it uses buffers, and takes over a buffer that is encoded already.
type codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if encoded, ok := v.(mem.Buffer); ok {
		return mem.BufferSlice{encoded}, nil
	}
	if m, ok := v.(proto.Message); ok && proto.Size(m) >= minResponseBuffer {
		b, err := encode(m)
		return mem.BufferSlice{mem.NewBuffer(b, buffers)}, err
	}
	return c.CodecV2.Marshal(v)
}

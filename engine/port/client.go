package port

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// OutboundPause is a size in bytes. Delivery to a connection pauses while more than this is queued for its socket.
	OutboundPause = 1 << 20
	// LargeOutput is the size in bytes above which a frame needs the consent of an OutputLimiter.
	LargeOutput = 256 << 10
	// ZeroCopyMin is the size in bytes from which a message's value is sent in place instead of being copied.
	ZeroCopyMin = 16 << 10
)

// Client is the broker's handle on one client connection; the network layer implements it. Any goroutine may call any
// method. No method blocks, and all do nothing once the connection is closed.
type Client interface {
	// ID is unique for the life of the process.
	ID() uint64
	// Addr is the client's address, for operators.
	Addr() string
	// Complete sets the response to request req: a whole OK or ERR frame, which is copied. Responses leave in request
	// order, whatever the order of the calls. Each request is completed exactly once.
	Complete(req uint64, frame []byte)
	// CompleteRun completes several consecutive requests, starting at req. frames holds their responses back to back.
	// The parameter size is the length of each response in bytes.
	CompleteRun(req uint64, frames []byte, size int)
	// CompleteLast is Complete with an ERR that closes the connection. Later requests get no response.
	CompleteLast(req uint64, frame []byte)
	// Push queues a copy of whole frames (MSG, NOTICE, ERR) that need not wait for earlier responses.
	Push(frames []byte)
	// PushOwned is Push without the copy. owner.Release is called once, when the bytes have left or the connection is
	// gone, and frames stays valid until then.
	PushOwned(frames []byte, owner Releaser)
	// PushValue queues one frame that consists of head followed by value. head is copied. value is not copied, and must
	// stay valid until owner.Release is called.
	PushValue(head, value []byte, owner Releaser)
	// Flush hands what was queued to the socket. Call it once per batch, not per frame.
	Flush()
	// Outstanding returns the number of pushed bytes that the socket has not taken yet. While it exceeds OutboundPause,
	// the sender stops pushing until Coordinator.Writable is called.
	Outstanding() int
	// Pulls returns the counter of the connection's waiting PULL requests. The delivery loops update it. The event loop
	// reads it to find out whether a new request interrupts a waiting PULL.
	Pulls() *atomic.Int32
	// Shut sends the responses that are ready and then an ERR, and closes the connection.
	Shut(code protocol.ErrorCode, op protocol.Op, text string)
}

// Releaser is the owner of reference-counted memory. Release gives up one reference.
type Releaser interface{ Release() }

// FileSender is an optional interface of a Client that can send from a file without copying it to user space.
type FileSender interface {
	// SendsFiles reports whether PushFile may be called. It is false for TLS and WebSocket connections.
	SendsFiles() bool
	// PushFile is like Client.PushValue, but the value is the n bytes at offset off of the file fd.
	PushFile(head []byte, fd int, off, n int64, owner Releaser)
}

// OutputLimiter is an optional interface of a Client whose unsent output counts against a budget.
type OutputLimiter interface {
	// AdmitOutput reports whether a frame of that size may be pushed now. If not, Outstanding exceeds OutboundPause
	// until the connection's turn has come, and Coordinator.Writable is then called.
	AdmitOutput(bytes int) bool
	// OutputShare returns the size to which a sender that has a choice should shrink its frames.
	OutputShare() int
}

// ShrinkOutput returns how many of the wanted bytes one frame to c should have. Frames of that size rarely have to wait.
func ShrinkOutput(c Client, wanted int) int {
	const smallest = LargeOutput / 2
	if wanted <= smallest {
		return wanted
	}
	if limiter, ok := c.(OutputLimiter); ok {
		return min(wanted, max(limiter.OutputShare(), smallest))
	}
	return wanted
}

// AdmitsOutput reports whether a frame of that size may be pushed to c now.
func AdmitsOutput(c Client, bytes int) bool {
	if bytes <= LargeOutput {
		return true
	}
	limiter, ok := c.(OutputLimiter)
	return !ok || limiter.AdmitOutput(bytes)
}

// RouteFollower is an optional interface of a Client. It tells whether the client can follow a spread topic's route to
// the right replica group. A Client without this interface cannot use spread topics.
type RouteFollower interface {
	// FollowsRoutes reports whether the client set protocol.ConnectFlagRoutes.
	FollowsRoutes() bool
}

// NamedClient is an optional interface of a Client, for statistics.
type NamedClient interface {
	// Names returns what the client calls itself and the user that it has authenticated as. Either may be empty.
	Names() (client, user string)
}

// RestrictedClient is an optional interface of a Client whose user may be unable to read some topics. The listener
// checks the topic that a request names. The engine checks the source topic of each dead letter.
type RestrictedClient interface {
	// HasGrants reports false if the client may read everything for as long as it is connected.
	HasGrants() bool
	// MayConsume implements logread.Grants. It needs HasGrants.
	MayConsume(topic []byte) bool
}

// SilenceAllower is an optional interface of a Client whose connection times out.
type SilenceAllower interface {
	// AllowSilence lets the client go without sending or reading for the duration d before its connection is closed. It
	// never shortens a timeout.
	AllowSilence(d time.Duration)
}

// ErrorText returns err's message without the trailing text of the error code that err wraps. An ERR frame carries the
// code separately.
func ErrorText(err error, code protocol.ErrorCode) string {
	return strings.TrimSuffix(strings.TrimSuffix(err.Error(), code.Error()), ": ")
}

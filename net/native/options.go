package native

import (
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/leaderfeed"
	"github.com/mortarmq/mortarmq/internal/sockmem"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/protocol"
)

// Handler is the server's interface to the engine. All methods may be called from any event loop.
type Handler interface {
	// NewIngress returns the Ingress of one event loop. It is called on that loop, before its first request.
	NewIngress() Ingress
	// ClientClosed reports that a connection which has sent requests to the engine is closed. It is called after the
	// connection's last request.
	ClientClosed(c port.Client)
	// ClientWritable reports that c.Outstanding has fallen from above port.OutboundPause to half of that, or that
	// paused deliveries may resume. Any goroutine that flushes c may call it.
	ClientWritable(c port.Client)
}

// Ingress takes the requests of one event loop and is used on that loop only. Every request gets exactly one response,
// through a call of Complete with its number.
type Ingress interface {
	// Publish takes a PUB. p, its key and its value are borrowed until it returns.
	Publish(c port.Client, req uint64, p *protocol.Pub)
	// PublishOwned takes a PUB whose key and value stay valid until own.Release, which it calls exactly once.
	PublishOwned(c port.Client, req uint64, p *protocol.Pub, own port.Releaser)
	// Request takes any other request of an authenticated client. The payload, not yet decoded, is borrowed.
	Request(c port.Client, req uint64, op protocol.Op, payload []byte)
	// Interrupt ends c's waiting PULLs, because another request arrived after them.
	Interrupt(c port.Client)
	// Flush passes the buffered requests on. It is called at the end of each readable event. If it returns true, Lend
	// is called once the loop has handled its other events.
	Flush() (lend bool)
	// Lend lets the engine process the flushed requests inline on the loop's thread, for about the time of one disk
	// write.
	Lend()
}

// Options configures a Server. The zero value of a field means its default.
type Options struct {
	// Addr is the TCP address to listen on, host:port; port 0 picks a free one.
	Addr string
	// Stats serves STATS requests. If it is nil, they are refused.
	Stats StatsFunc
	// KafkaLink serves KAFKA_LINK requests. If it is nil, they are refused.
	KafkaLink KafkaLinkFunc
	// Clustered says that other nodes can take over from this one. Shutdown then ends each consumer's connection with
	// a redirect, which tells the consumer that it may resume its leases at the next leader.
	Clustered bool
	// Leaders is what a cluster node knows of its leader, for WATCH. It is nil on a standalone broker.
	Leaders *leaderfeed.Feed
	// Loops is the number of event loops, default 1.
	Loops int
	// TLS, if set, enables TLS on the port. The event loops encrypt and decrypt.
	TLS *tls.Config
	// TLSOptional makes the port accept clients without TLS too.
	TLSOptional bool
	// Handshakes bounds the TLS handshakes that compute at once. It defaults to handshake.Shared.
	Handshakes *handshake.Gate
	// WSAddr is the TCP address of the WebSocket listener, or empty for none. It uses TLS if that is set. Each
	// WebSocket takes two goroutines, 50 KiB and three file descriptors.
	WSAddr string
	// WSOptional makes the server start without the WebSocket listener if WSAddr is in use.
	WSOptional bool
	// WSOrigins are the origins whose pages may open a WebSocket; see OriginAllowed. If it is empty, all clients are
	// refused, even those that send no origin.
	WSOrigins []string
	// TokenDigests are the SHA-256 digests of the tokens that CONNECT accepts. If it is empty, any token is accepted.
	TokenDigests [][sha256.Size]byte
	// Access authenticates clients and checks their requests, in place of TokenDigests. The Handler should be a
	// TopicResolver.
	Access *access.Controller

	// Keepalive is how long a connection may go without a complete frame, default 45 s.
	Keepalive time.Duration
	// HalfFrame is how long a frame may stay incomplete, default 10 s.
	HalfFrame time.Duration
	// AuthTimeout is the time from accept to a valid CONNECT, default 5 s. Waits for Handshakes do not count.
	AuthTimeout time.Duration
	// AuthDelay is the pause before the response to a wrong token, default 100 ms.
	AuthDelay time.Duration
	// SlowConsumer is how long a client may read nothing while it has output waiting, default 30 s.
	SlowConsumer time.Duration
	// Linger is how long a closing connection may take to read its last bytes and to close its side, default 1 s.
	Linger time.Duration
	// AnswerGrace is how long a connection that broke the protocol, or whose client has half-closed, still waits for
	// the responses to its earlier requests, default 5 s.
	AnswerGrace time.Duration

	// MaxConnections bounds the connections; further ones get an error that says so and are closed. The default leaves
	// an eighth (at least 64) of the process's file descriptors to the rest of the broker.
	MaxConnections int
	// MaxPending is how many unanswered requests a connection may have before its PUBs get 0x4001, default 65 536.
	// A connection with twice as many is closed.
	MaxPending int
	// MaxOutbound bounds a connection's unsent copied bytes (responses and small pushes), not counting the largest
	// frame, default 8 MiB. A connection above it is closed with 0x4007.
	MaxOutbound int
	// OutboundBytes bounds the output of all connections together, default 512 MiB. Deliveries slow down as it fills. A
	// connection is closed with 0x4007 if its copied bytes exceed both the part that no copies use and 64 KiB.
	OutboundBytes int64
	// PartialBytes bounds the memory for incomplete frames of all authenticated connections, default 512 MiB. A publish
	// that does not fit waits for up to HalfFrame, and then gets 0x4001. Any other frame closes its connection with that
	// code. Frames of up to 64 KiB have 32 MiB more.
	PartialBytes int64
	// OwnedBytes bounds the memory of large frames that the engine has not released yet, default 512 MiB. A publish
	// that would exceed it gets 0x4001. Requests that wait for the validation of a batch count too, and so do full read
	// blocks that the engine still refers to. Small requests of lightly loaded connections may use 1/32 more.
	OwnedBytes int64
	// Memory is the pool from which those three budgets borrow. If it is nil, each has its full size.
	Memory *budget.Pool
	// Headroom refuses connections for which there is no memory. It may be nil.
	Headroom *headroom.Gate
	// Sockets bounds the kernel's buffers of the connections. It may be nil.
	Sockets *sockmem.Limiter
	// SendWaits receives the times for which ready messages wait to be written. It may be nil.
	SendWaits *sendwait.Table

	// NoSendfile makes every connection decline file ranges, so that the engine sends backlogs from memory.
	NoSendfile bool
	// RingSends lets small writes to many connections share a system call, where io_uring is available. It takes one
	// file descriptor for each event loop.
	RingSends bool

	// Logger defaults to slog.Default().
	Logger *slog.Logger
	// Handler is the engine; required.
	Handler Handler

	// maxBorrowedOutputWait lets tests override the constant of that name.
	maxBorrowedOutputWait time.Duration
	// tokenRenewalGrace lets tests override access.RenewalGrace.
	tokenRenewalGrace time.Duration
}

// Bounds of the server that are not options.
const (
	// eventReadBytes is the most that gnet reads for a readable event. It is small because gnet's buffer cannot be
	// handed over to the engine. A blockReader reads the rest.
	eventReadBytes = 16 << 10
	// decryptChunkBytes is how much of a TLS connection is decrypted at a time.
	decryptChunkBytes = 128 << 10
	// maxConnectFrameBytes is the size of the largest CONNECT (version, flags, a token with its length, the reserved
	// bytes). It limits every frame until CONNECT has succeeded.
	maxConnectFrameBytes = protocol.HeaderSize + 1 + 2 + 2 + math.MaxUint16 + 4
	// unauthenticatedFrameBytes bounds the memory for incomplete frames of all connections before CONNECT: 8,192 of the
	// smallest buffers, or about 512 of the largest. A CONNECT that arrives in one piece needs none.
	unauthenticatedFrameBytes = 32 << 20
	// smallFrameReserveBytes is for incomplete frames that are no larger than that, so that large ones cannot exclude them.
	smallFrameReserveBytes = 32 << 20
	// minHandOverFrameBytes is the size from which a publish that was assembled or held in a buffer of its own is
	// handed over to the engine instead of copied.
	minHandOverFrameBytes = 64 << 10
	// minDirectReadBytes is how many bytes of a frame must be missing for it to be read directly into its own buffer.
	minDirectReadBytes = 64 << 10
	// maxConnBytesPerTurn is how much one connection may write, or read of large frames, before the loop turns to the
	// next.
	maxConnBytesPerTurn = 512 << 10
	// maxBorrowedOutputWait is how long borrowed memory may wait on a full socket before it is copied and released.
	maxBorrowedOutputWait = time.Second
	// outboundCountStepBytes is the smallest change in a connection's copied bytes that updates Server.outboundBytes.
	// minConnOutboundBytes is what a connection may queue even when that budget is exhausted.
	outboundCountStepBytes = 16 << 10
	minConnOutboundBytes   = 64 << 10
	// maxTickInterval and minTickInterval bound the resolution of the timers.
	maxTickInterval = 50 * time.Millisecond
	minTickInterval = time.Millisecond
	// minPartialFrameBudget is the memory that one largest frame takes while it moves to its last buffer.
	minPartialFrameBudget = protocol.MaxFrameSize + 4<<20
	// maxLoops bounds Options.Loops.
	maxLoops = 256
)

func (o Options) withDefaults() Options {
	setDefault(&o.Loops, 1)
	setDefault(&o.Handshakes, handshake.Shared)
	setDefault(&o.Keepalive, 45*time.Second)
	setDefault(&o.HalfFrame, 10*time.Second)
	setDefault(&o.AuthTimeout, 5*time.Second)
	setDefault(&o.AuthDelay, 100*time.Millisecond)
	setDefault(&o.SlowConsumer, 30*time.Second)
	setDefault(&o.maxBorrowedOutputWait, maxBorrowedOutputWait)
	setDefault(&o.tokenRenewalGrace, access.RenewalGrace)
	setDefault(&o.Linger, time.Second)
	setDefault(&o.AnswerGrace, 5*time.Second)
	setDefault(&o.MaxPending, 64<<10)
	setDefault(&o.MaxOutbound, 8<<20)
	setDefault(&o.OutboundBytes, 512<<20)
	setDefault(&o.PartialBytes, 512<<20)
	setDefault(&o.OwnedBytes, 512<<20)
	if o.MaxConnections == 0 {
		o.MaxConnections = o.maxConnsForDescriptors(defaultMaxConnections())
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return o
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// validate checks options whose defaults are filled in.
func (o *Options) validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(o.Handler != nil, "no handler: the server needs an engine")
	check(o.Access == nil || len(o.TokenDigests) == 0, "both Access and TokenDigests are set: give the digests to the controller")
	check(o.Loops >= 1 && o.Loops <= maxLoops, "%d event loops: use 1 to %d", o.Loops, maxLoops)
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"keepalive", o.Keepalive}, {"half-frame timeout", o.HalfFrame}, {"auth timeout", o.AuthTimeout},
		{"auth delay", o.AuthDelay}, {"slow consumer timeout", o.SlowConsumer}, {"linger", o.Linger},
		{"answer grace", o.AnswerGrace},
	} {
		check(d.value > 0, "%s is %v: use a positive duration", d.name, d.value)
	}
	check(o.MaxConnections > 0, "at most %d connections: allow at least 1", o.MaxConnections)
	check(o.MaxPending > 0 && o.MaxPending <= 1<<24, "%d in-flight requests per connection: use 1 to %d", o.MaxPending, 1<<24)
	check(o.MaxOutbound > 0, "%d outbound bytes per connection: use a positive number", o.MaxOutbound)
	check(o.PartialBytes >= minPartialFrameBudget, "%d bytes for incomplete frames: use at least %d", o.PartialBytes, minPartialFrameBudget)
	check(o.OwnedBytes >= protocol.MaxFrameSize, "%d bytes for large frames: use at least %d", o.OwnedBytes, protocol.MaxFrameSize)
	return errors.Join(errs...)
}

// timerTickInterval returns the resolution of the timers, which is an eighth of the shortest timeout, within bounds.
// AuthDelay is multiplied by four first, because it may harmlessly last 50% longer and would otherwise wake an idle
// broker 80 times a second.
func (o *Options) timerTickInterval() time.Duration {
	shortest := min(o.Keepalive, o.HalfFrame, o.AuthTimeout, 4*o.AuthDelay, o.SlowConsumer, o.Linger, o.AnswerGrace)
	return min(max(shortest/8, minTickInterval), maxTickInterval)
}

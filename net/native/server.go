package native

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/serial"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

// Server serves the client port. Create it with New, then Start, then Shutdown.
type Server struct {
	gnet.BuiltinEventEngine

	opts                 Options
	timerTickInterval    time.Duration
	startedAt            time.Time
	pubBackpressureFrame []byte // the ERR 0x4001 for a PUB, encoded once
	framePool            framePool
	outputBudget         *budget.Budget

	access                *access.Controller
	topics                TopicResolver // the handler, if it is one
	registry              connRegistry
	watchers              watcherSet
	statsRequestsInFlight atomic.Int32 // in progress
	kafkaLinksInFlight    atomic.Int32
	localDialMu           sync.RWMutex // read-locked while LocalDialer adds a connection
	loopEnrollMu          sync.Mutex   // see Server.handToLoop

	tlsHandshakes, wsHandshakes *handshake.Queue

	offLoopConns offLoopConns
	connLimit    connLimit
	listener     net.Listener
	ws           *wsPort // nil without a WebSocket listener
	gnetEngine   *gnet.Client
	poller       *writePoller
	wakeSockets  wakeSockets
	acceptDone   sync.WaitGroup
	tickerDone   sync.WaitGroup
	stopTick     chan struct{}
	stopping     atomic.Bool
	stopOnce     sync.Once
	stopErr      error

	batchValidators, fileSenders workerPool
	sendBatches                  sendBatchPool
	noSendfile                   atomic.Bool

	mu    sync.Mutex
	loops []*loop

	openConnCount         atomic.Int64 // counted until all their descriptors are closed
	connsOnLoops          atomic.Int64 // connections that an event loop serves
	acceptedConns         atomic.Uint64
	rejectedConns         atomic.Uint64
	authFailures          atomic.Uint64
	tlsFailures           atomic.Uint64
	slowConsumersClosed   atomic.Uint64
	backpressuredRequests atomic.Uint64
	refusals              waits.Refusals
	badBatches            atomic.Uint64
	bytesIn               atomic.Uint64
	sentBytes             struct{ copied, borrowed, file atomic.Uint64 } // bytes
	outboundBytes         atomic.Int64                                   // unsent copied bytes of all connections

	lastWarningAtNanos atomic.Int64 // time of the last warning about a client, on the server's clock
	suppressedWarnings atomic.Uint64
}

// Stats holds counters since the start. Connections, Watchers, PartialBytes and OwnedBytes are current values.
type Stats struct {
	Connections  int64 // without Watchers
	Watchers     int64 // connections that only wait for a new leader
	Accepted     uint64
	Rejected     uint64 // beyond MaxConnections
	AuthFailures uint64
	TLSFailures  uint64 // failed TLS handshakes
	SlowClosed   uint64 // closed with 0x4007
	Busy         uint64 // requests refused with 0x4001 before they reached the engine
	BytesIn      uint64
	BytesOut     uint64
	PartialBytes int64 // memory of incomplete frames
	OwnedBytes   int64 // memory charged to Options.OwnedBytes

	// BytesOut is the sum of these: bytes copied into a connection's queue, sent from the engine's memory, and sent
	// from a file.
	CopiedBytes, BorrowedBytes, SendfileBytes uint64
	// BadBatches counts the batches that failed validation.
	BadBatches uint64
	// Access holds the counters of all listeners that share the access controller.
	Access access.Stats
}

// New checks the options and returns a server that does not listen yet.
func New(opts Options) (*Server, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("client port: %w", err)
	}
	s := &Server{
		opts:                 opts,
		timerTickInterval:    opts.timerTickInterval(),
		startedAt:            time.Now(),
		pubBackpressureFrame: protocol.AppendErr(nil, protocol.CodeBackpressure, protocol.OpPub, "too many publishes in flight: wait for responses, then retry"),
		wakeSockets:          wakeSockets{},
		stopTick:             make(chan struct{}),
	}
	s.access = opts.Access
	if s.access == nil {
		s.access = access.New(access.Options{TokenDigests: opts.TokenDigests, Logger: opts.Logger})
	}
	s.topics, _ = opts.Handler.(TopicResolver)
	s.noSendfile.Store(opts.NoSendfile)
	s.connLimit.maxConns.Store(int64(opts.MaxConnections))
	s.tlsHandshakes, s.wsHandshakes = opts.Handshakes.NewQueue(), opts.Handshakes.NewQueue()
	s.connLimit.slotFreed = make(chan struct{}, 1)
	s.connLimit.openAccounts(&s.opts)
	s.framePool.openBudgets(&opts, s.registry.nameLargestUpload)
	s.openOutputBudget()
	return s, nil
}

// Start listens, and serves in the background until Shutdown. The context bounds only the start.
func (s *Server) Start(ctx context.Context) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", s.opts.Addr)
	if err != nil {
		return fmt.Errorf("client port: listening on %q: %w", s.opts.Addr, err)
	}
	engine, err := gnet.NewClient(s,
		gnet.WithNumEventLoop(s.opts.Loops),
		gnet.WithReadBufferCap(eventReadBytes),
		gnet.WithTCPNoDelay(gnet.TCPDelay), // leaves the option alone; package net has set no-delay already
		gnet.WithLogger(gnetLogger{s.opts.Logger}))
	if err == nil {
		s.poller, err = newWritePoller()
	}
	if err == nil {
		if err = engine.Start(); err != nil {
			err = errors.Join(err, s.poller.stop())
		}
	}
	if err != nil {
		return fmt.Errorf("client port: starting %d event loops: %w", s.opts.Loops, errors.Join(err, listener.Close()))
	}
	s.listener, s.gnetEngine = listener, engine
	if s.opts.RingSends {
		s.sendBatches.open(s.opts.Loops, s.opts.Logger)
	}
	if err = s.wakeSockets.install(engine, s.opts.Loops); err != nil {
		err = fmt.Errorf("client port: starting %d event loops: %w", s.opts.Loops, err)
	} else if s.opts.WSAddr != "" {
		err = s.listenWS(ctx)
	}
	if err != nil {
		s.wakeSockets.close()
		s.sendBatches.close()
		return errors.Join(err, listener.Close(), engine.Stop(), s.poller.stop())
	}
	s.batchValidators.start(validatorsPerLoop*s.opts.Loops, "validate")
	s.fileSenders.start(fileSendersPerLoop*s.opts.Loops, "sendfile")
	if h, ok := s.opts.Handler.(stuckRequestNotifier); ok {
		h.OnRequestsStuck(func() { go s.disconnectPublishers() })
	}
	s.acceptDone.Add(1)
	go s.accept()
	s.tickerDone.Add(1)
	go s.runTicks()
	if s.opts.Leaders != nil {
		s.tickerDone.Go(s.announceLeaders)
	}
	return nil
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Stats returns the current counters. Any goroutine.
func (s *Server) Stats() Stats {
	copied, borrowed, file := s.sentBytes.copied.Load(), s.sentBytes.borrowed.Load(), s.sentBytes.file.Load()
	watchers := int64(s.watchers.count())
	return Stats{
		Connections:  max(s.openConnCount.Load()-watchers, 0),
		Watchers:     watchers,
		Accepted:     s.acceptedConns.Load(),
		Rejected:     s.rejectedConns.Load(),
		AuthFailures: s.authFailures.Load(),
		TLSFailures:  s.tlsFailures.Load(),
		SlowClosed:   s.slowConsumersClosed.Load(),
		Busy:         s.backpressuredRequests.Load(),
		BytesIn:      s.bytesIn.Load(),
		BytesOut:     copied + borrowed + file,
		PartialBytes: s.framePool.partialBufferBytes.Load(),
		OwnedBytes:   s.framePool.engineOwnedBudget.Used(),

		CopiedBytes: copied, BorrowedBytes: borrowed, SendfileBytes: file, BadBatches: s.badBatches.Load(),
		Access: s.access.Stats(),
	}
}

// Shutdown stops accepting and reading, waits until the responses to all received requests are sent, closes the
// connections and stops the loops. If the context ends first, the remaining connections are closed at once and the
// error says how many. The engine must keep responding meanwhile.
func (s *Server) Shutdown(ctx context.Context) error {
	s.stopOnce.Do(func() { s.stopErr = s.shutdown(ctx) })
	return s.stopErr
}

func (s *Server) shutdown(ctx context.Context) error {
	s.localDialMu.Lock()
	s.stopping.Store(true)
	s.localDialMu.Unlock()
	errs := []error{ignoreClosed(s.listener.Close())}
	s.acceptDone.Wait()
	s.offLoopConns.stop()
	if s.ws != nil {
		errs = append(errs, s.ws.stop())
	}
	s.eachLoop((*loop).postStop)
	poll := time.NewTicker(s.timerTickInterval)
	defer poll.Stop()
	for s.openConnCount.Load() > 0 && ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-poll.C:
		}
	}
	if n := s.openConnCount.Load(); n > 0 {
		errs = append(errs, fmt.Errorf("client port: %d connections were closed before all their responses were sent: %w", n, ctx.Err()))
	}
	s.offLoopConns.close()
	close(s.stopTick)
	s.tickerDone.Wait()
	s.eachLoop((*loop).disableWakeups)
	errs = append(errs, s.gnetEngine.Stop())
	s.eachLoop((*loop).destroyHalfClosedConns) // the loops have ended
	s.batchValidators.stop()
	s.fileSenders.stop()
	s.sendBatches.close()
	s.wakeSockets.close()
	errs = append(errs, s.poller.stop())
	return errors.Join(errs...)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// now is the server's monotonic clock.
func (s *Server) now() time.Duration { return time.Since(s.startedAt) }

func (s *Server) eachLoop(f func(*loop)) {
	s.mu.Lock()
	loops := s.loops
	s.mu.Unlock()
	for _, l := range loops {
		f(l)
	}
}

// runTicks drives the timers of all loops.
func (s *Server) runTicks() {
	defer s.tickerDone.Done()
	ticker := time.NewTicker(s.timerTickInterval)
	defer ticker.Stop()
	for {
		select {
		case <-s.stopTick:
			return
		case <-ticker.C:
			if s.connsOnLoops.Load() > 0 {
				s.eachLoop((*loop).postTick)
			}
		}
	}
}

// accept enrolls new connections in the event loops.
func (s *Server) accept() {
	defer s.acceptDone.Done()
	const shortest, longest = 5 * time.Millisecond, time.Second
	pause := shortest
	enrolling := make(chan struct{}, maxEnrolling)
	for {
		nc, err := s.listener.Accept()
		if err != nil {
			if s.stopping.Load() || errors.Is(err, net.ErrClosed) {
				return
			}
			// Usually the process is out of descriptors. Open connections are unaffected, and new ones wait in the
			// listen backlog.
			s.warnRateLimited(logevent.ClientAcceptFailed, "cannot accept connections; retrying", slog.Any("error", err), slog.Duration("in", pause))
			time.Sleep(pause)
			pause = min(2*pause, longest)
			continue
		}
		pause = shortest
		if refusal := s.admitConnection(s.connLimit.memory); refusal != "" {
			s.refuseOverLimit(nc.(*net.TCPConn), refusal)
			continue
		}
		if s.opts.TLS != nil {
			s.dispatchAccepted(nc.(*net.TCPConn))
			continue
		}
		enrolling <- struct{}{}
		s.acceptDone.Go(func() {
			s.enrollInLoop(nc, &conn{addr: nc.RemoteAddr().String(), transport: transportTCP})
			<-enrolling
		})
	}
}

// maxEnrolling is how many accepted connections may wait for an event loop, each with a second descriptor. One at a
// time, a busy loop would take only one in each turn, and the clients that arrive after a failover would time out in
// the listen backlog.
const maxEnrolling = 16

// enrollInLoop hands nc to an event loop, which serves it as c. The caller has set c's address, transport, TLS state
// and wsSocket. gnet duplicates the descriptor and closes nc.
func (s *Server) enrollInLoop(nc net.Conn, c *conn) {
	c.id, c.srv = serial.Next(), s
	c.outputAccount.account = s.outputBudget.Open(c)
	_, err := s.gnetEngine.EnrollContext(nc, c)
	if c.loop == nil { // OnOpen has not seen it, so OnClose will not either
		s.releaseConnSlot(c)
		s.warnRateLimited(logevent.ClientSetupFailed, "connection closed: cannot add it to an event loop", slog.Any("error", err))
	}
}

// releaseConnSlot frees the slot of a connection that no loop serves any more. A WebSocket keeps its slot until its TCP
// socket is closed.
func (s *Server) releaseConnSlot(c *conn) {
	if c.wsSocket == nil {
		s.freeConnLimitSlot()
	}
}

// OnOpen implements gnet.EventHandler.
func (s *Server) OnOpen(g gnet.Conn) ([]byte, gnet.Action) {
	if d, ok := g.Context().(*wakeSocket); ok {
		setProfileRole("network") // this runs once on each loop
		d.gnetLoop = g.EventLoop()
		return nil, gnet.None
	}
	c := g.Context().(*conn)
	c.gnetConn, c.fd, c.loop = g, g.Fd(), s.loopOf(g.EventLoop())
	c.loop.addConn(c)
	if c.tls != nil && c.gnetConn != nil { // the handshake may have read CONNECT, and then no readable event follows
		return nil, c.loop.handleReadable(c, nil)
	}
	return nil, gnet.None
}

// loopOf returns the state of a gnet loop, which it creates on first use. It runs on that loop.
func (s *Server) loopOf(gl gnet.EventLoop) *loop {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.loops {
		if l.gnetLoop == gl {
			return l
		}
	}
	l := newLoop(s, gl)
	l.stopping = s.stopping.Load()                           // shutdown notifies only the loops that it finds
	s.loops = append(s.loops[:len(s.loops):len(s.loops)], l) // eachLoop reads the old slice without the lock
	return l
}

// OnTraffic implements gnet.EventHandler.
func (s *Server) OnTraffic(g gnet.Conn) gnet.Action {
	b, _ := g.Next(-1) // all of it: gnet would copy any remainder at each event
	c, ok := g.Context().(*conn)
	if !ok { // a wakeSocket
		s.loopOf(g.EventLoop()).rescheduleRun()
		return gnet.None
	}
	return c.loop.handleReadable(c, b)
}

// OnClose implements gnet.EventHandler.
func (s *Server) OnClose(g gnet.Conn, err error) gnet.Action {
	c, ok := g.Context().(*conn)
	if !ok { // a wakeSocket
		return gnet.None
	}
	if (errors.Is(err, io.EOF) || c.clientHalfClosed) && c.loop.adoptHalfClosed(c) {
		return gnet.None
	}
	c.loop.removeConn(c)
	return gnet.None
}

func shutdownWrite(fd int) bool { return unix.Shutdown(fd, unix.SHUT_WR) == nil }

// kernelQueueBytes returns the bytes in a socket's queue, SIOCOUTQ or SIOCINQ, or 0 if that cannot be determined.
func kernelQueueBytes(fd int, queue uint) int {
	n, err := unix.IoctlGetInt(fd, queue)
	if err != nil {
		return 0
	}
	return n
}

func wouldBlock(err error) bool { return errors.Is(err, unix.EAGAIN) }

// defaultMaxConnections returns a connection limit that leaves some file descriptors to the rest of the broker.
func defaultMaxConnections() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil || limit.Cur > 1<<22 {
		return 1 << 20
	}
	n := int(limit.Cur)
	return max(n-max(n/8, 64), 16)
}

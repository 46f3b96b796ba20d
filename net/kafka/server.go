package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/internal/portpause"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/groups"
	"github.com/mortarmq/mortarmq/net/kafka/internal/homelink"
	"github.com/mortarmq/mortarmq/net/kafka/internal/lag"
	"github.com/mortarmq/mortarmq/net/kafka/internal/share"
)

// Server is the Kafka listener. Its methods may be called from any goroutine.
type Server struct {
	opts         Options
	endpoints    atomic.Pointer[[]endpoint]
	routes       map[int16]route
	listener     *portpause.Listener
	externalPort externalPort
	ctx          context.Context
	cancel       context.CancelFunc
	goroutines   sync.WaitGroup

	mu       sync.Mutex
	conns    map[*conn]struct{}
	maxConns int
	// connMemory is the account of conns.
	connMemory *headroom.Connections

	unauthenticatedConns connlimit.Evictable
	handshakes           *handshake.Queue

	watchdog   watchdog
	lagTracker lagTracker
	racks      *rackDirectory
	roleCache  roleCache
	stranded   strandedClients

	electionGate electionGate

	homeLink *homelink.Link
	timeLags lag.Tracker
	// listingGroups has a token while all groups are described, which takes about as much memory as their offsets.
	listingGroups    chan struct{}
	groupCoordinator *groups.Coordinator
	shareCoordinator *share.Coordinator
	memory           *memoryBudgets

	transactionQueues api.TxnRequestQueues
	fetchSessions     sessionCache
	watches           *watchTable

	topicNameCache topicNameCache
	counters       counters
	// configMu serializes changes of topic configs, because each change first reads the current configs.
	configMu sync.Mutex
	// lastWarnSecond is the Unix time, in seconds, of the latest call of warnRateLimited.
	lastWarnSecond atomic.Int64
	// sendfileEnabled is set if the options allow sendfile. It is cleared if the kernel or the file system refuses the
	// call.
	sendfileEnabled atomic.Bool
}

// Listen opens the port and serves it until Shutdown.
func Listen(o Options) (*Server, error) {
	nodes, err := o.validateAndParseNodes()
	if err != nil {
		return nil, err
	}
	l, err := portpause.Listen(o.Addr)
	if err != nil {
		return nil, fmt.Errorf("opening the Kafka port: %w", err)
	}
	s := &Server{opts: o, listener: l, conns: map[*conn]struct{}{},
		maxConns: defaultMaxConnections, memory: newMemoryBudgets(o.Memory)}
	s.connMemory = o.Headroom.OpenConnections(idleConnBytes, headroom.SocketBytes)
	if err := s.externalPort.open(o); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	s.listingGroups = make(chan struct{}, 1)
	s.watches = newWatchTable(s.memory.budgets[forWaiting])
	s.fetchSessions.memory.account = s.memory.budgets[forWaiting].Open(holderName("fetch sessions"))
	s.handshakes = o.Handshakes.NewQueue()
	s.racks = newRackDirectory(&o)
	s.sendfileEnabled.Store(o.Sendfile || o.VerifiedSendfile)
	s.endpoints.Store(&nodes)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.electionGate = electionGate{
		listenerContext: s.ctx, broker: o.Broker, cluster: o.Cluster, maxWait: maxElectionWait,
	}
	s.groupCoordinator = groups.New(o.Broker.View, o.Headroom, o.Logger)
	s.roleCache.joinFile.open(o.DataDir)
	view := s.refreshRole // the link polls it
	s.homeLink = homelink.New(homelink.Options{
		View: view, DescribeNodes: s.describeNodes, Dial: o.DialMember, Log: o.Logger,
	})
	s.groupCoordinator.SetRemoteExtentFunc(s.homeLink.ReportedExtent)
	s.goroutines.Go(func() { s.homeLink.Run(s.ctx) })
	s.addRoutes()
	s.startShareGroups()
	s.goroutines.Go(func() { s.accept(s.listener) })
	if s.externalPort.listener != nil {
		s.goroutines.Go(func() { s.accept(s.externalPort.listener) })
	}
	s.goroutines.Go(s.closeRevokedLoop)
	if o.Cluster != nil {
		s.goroutines.Go(s.runWatchdog)
		s.goroutines.Go(func() { s.lagTracker.run(s.ctx, o.Cluster) })
		s.goroutines.Go(func() { s.racks.run(s.ctx, nodes) })
	}
	if o.CutOff != nil {
		s.goroutines.Go(func() { s.stranded.run(s.ctx, s) })
	}
	return s, nil
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// LostPorts returns the addresses that could not be reopened after a pause. It never blocks.
func (s *Server) LostPorts() []string {
	return portpause.LostAddrs(s.listener, s.externalPort.listener)
}

// SetMaxConnections replaces the connection limit, which is 1024 at first. Open connections stay open.
func (s *Server) SetMaxConnections(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maxConns = n
}

// Shutdown stops reading requests and waits until the Produce requests in progress have their responses. If ctx ends
// first, it closes the connections without waiting further.
func (s *Server) Shutdown(ctx context.Context) error {
	s.racks.drain(ctx)
	s.cancel()
	_ = s.listener.Close()
	s.externalPort.close()
	s.groupCoordinator.Close()
	s.eachConn(func(c *conn) { _ = c.tcp.CloseRead() })
	done := make(chan struct{})
	go func() {
		s.goroutines.Wait()
		s.fetchSessions.closeAll()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		s.eachConn(func(c *conn) { _ = c.tcp.Close() })
		return fmt.Errorf("closing Kafka connections: %w", ctx.Err())
	}
}

func (s *Server) eachConn(f func(*conn)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		f(c)
	}
}

func (s *Server) accept(l *portpause.Listener) {
	for {
		tcp, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			s.warnRateLimited(logevent.ClientAcceptFailed, "accepting a Kafka connection failed",
				slog.Any("error", err))
			_ = ctxtime.Sleep(s.ctx, 50*time.Millisecond)
			continue
		}
		s.evictIfFull()
		c := newConn(s, tcp.(*net.TCPConn))
		c.viaExternalPort = l == s.externalPort.listener
		if view := s.opts.Broker.View(); view.Refilling || !s.admitConn(c) {
			s.stranded.noteClient(&view)
			c.cancel(nil)
			c.closeWithReset()
			continue
		}
		s.goroutines.Go(func() {
			defer c.cancel(nil)
			c.serve()
			_ = connLimitSlot{c}.Close() // serve has closed the socket
		})
	}
}

// idleConnBytes estimates the heap and the stack of an idle connection.
const idleConnBytes = 16 << 10

func (s *Server) admitConn(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return false
	}
	if len(s.conns) >= s.maxConns {
		s.counters.rejectedConns.Add(1)
		s.warnRateLimited(logevent.ClientLimitReached, "Kafka connection refused: connection limit reached",
			slog.Int("limit", s.maxConns))
		return false
	}
	if s.connMemory.Full() {
		s.counters.rejectedConns.Add(1)
		s.warnRateLimited(logevent.ClientLimitReached, "Kafka connection refused: "+headroom.ConnectionRefusal)
		return false
	}
	s.connMemory.Add(1)
	c.info.id, c.info.openedAt = s.counters.acceptedConns.Add(1), time.Now()
	s.conns[c] = struct{}{}
	if c.mustLogIn() {
		s.unauthenticatedConns.Add(connLimitSlot{c}, c.tcp.RemoteAddr().String())
	}
	return true
}

// closeRevokedLoop closes the connections whose login has been revoked, after each reload of the access rules.
func (s *Server) closeRevokedLoop() {
	for {
		reloaded := s.opts.Access.Reloaded()
		s.eachConn(func(c *conn) {
			if session := c.login.session.Load(); session != nil && session.Revoked() {
				_ = c.tcp.Close()
			}
		})
		select {
		case <-reloaded:
		case <-s.ctx.Done():
			return
		}
	}
}

// warnRateLimited logs a warning that clients can cause, at most once a second.
func (s *Server) warnRateLimited(event logevent.ID, msg string, attrs ...slog.Attr) {
	if now := time.Now().Unix(); s.lastWarnSecond.Swap(now) != now {
		s.opts.Logger.LogAttrs(context.Background(), slog.LevelWarn, msg, append(attrs, event.Attr())...)
	}
}

// signal wakes the receiver of a channel with a capacity of one. It never blocks.
func signal(wake chan struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/connlimit"
	"github.com/mortarmq/mortarmq/internal/handshake"
)

// snapshotTimeout bounds how long a request waits for the broker's state.
const snapshotTimeout = 5 * time.Second

// readTimeout bounds a TLS handshake, and the reading of a request.
const readTimeout = 10 * time.Second

// MaxConnections is the default for Options.Connections.
const MaxConnections = 1024

// Options configures a Server.
type Options struct {
	// Addr is the TCP address to listen on, host:port; port 0 picks a free one.
	Addr string
	// Connections bounds the open connections. At the limit a new one evicts another; see connlimit.Listener.
	Connections int
	// Sockets, if set, bounds the kernel's buffers of the connections.
	Sockets interface {
		WrapListener(inner net.Listener) net.Listener
	}
	// Source is the broker; required.
	Source Source
	// Metrics switches /metrics on.
	Metrics bool
	// Logger defaults to slog.Default().
	Logger *slog.Logger
	// TLS, if set, makes the port speak HTTPS. Only the health probes then work without it, unless TLSOptional is set.
	TLS         *tls.Config
	TLSOptional bool
	// Handshakes bounds the TLS handshakes that compute at once. It defaults to handshake.Shared.
	Handshakes *handshake.Gate
	// Authorizer, if set, protects the built-in routes.
	Authorizer Authorizer
	// Stops, if set, adds StopPath.
	Stops StopReserver
	// API serves /api/ and Console /ui/, if they are set. The API does its own checks.
	API, Console http.Handler
	// Diagnostics, if set, adds the latency metrics, /debug/settings and /debug/stall-trace.
	Diagnostics Diagnostics
}

// Server serves the admin port. Create it with New, then Start, then Shutdown.
type Server struct {
	opts     Options
	http     *http.Server
	listener net.Listener
	served   chan error
	open     atomic.Int64 // connections
}

// New returns a server that does not listen yet.
func New(opts Options) *Server {
	if opts.Logger == nil {
		opts.Logger = slog.Default()
	}
	s := &Server{opts: opts, served: make(chan error, 1)}
	s.http = &http.Server{
		Handler: s.routes(),
		// Profiles and long polls take as long as they are asked to, so the listener bounds each write instead.
		ConnContext:    connlimit.ConnContext,
		ConnState:      s.countConnection,
		ReadTimeout:    readTimeout,
		IdleTimeout:    time.Minute,
		MaxHeaderBytes: 64 << 10, // a list of messages takes two cursors of up to 16 KiB each
		ErrorLog:       slog.NewLogLogger(opts.Logger.Handler(), slog.LevelDebug),
	}
	return s
}

// Start listens and serves until Shutdown. The context bounds the start only.
func (s *Server) Start(ctx context.Context) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", s.opts.Addr)
	if err != nil {
		return fmt.Errorf("admin port: listening on %q: %w", s.opts.Addr, err)
	}
	s.listener = listener
	listener = strayListener{listener}
	if s.opts.Sockets != nil {
		listener = s.opts.Sockets.WrapListener(listener)
	}
	listener = connlimit.NewListener(listener, cmp.Or(s.opts.Connections, MaxConnections))
	if s.opts.TLS != nil {
		queue := cmp.Or(s.opts.Handshakes, handshake.Shared).NewQueue()
		listener = queue.NewListener(listener, s.opts.TLS, readTimeout, startsTLS)
	}
	go func() { s.served <- s.http.Serve(listener) }()
	return nil
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// OpenConnections returns the number of open connections.
func (s *Server) OpenConnections() int64 { return s.open.Load() }

func (s *Server) countConnection(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.open.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.open.Add(-1)
	case http.StateActive, http.StateIdle:
	}
}

// Shutdown stops accepting, waits for the requests in progress and closes. When the context ends first they are cut.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = fmt.Errorf("admin port: requests were aborted: %w", errors.Join(err, s.http.Close()))
	}
	if serveErr := <-s.served; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, fmt.Errorf("admin port: %w", serveErr))
	}
	return err
}

func (s *Server) routes() http.Handler {
	mux := http.NewServeMux()
	for pattern, h := range s.routeTable() {
		mux.Handle(pattern, h)
	}
	if s.opts.TLS != nil && !s.opts.TLSOptional {
		return requireTLS(mux)
	}
	return mux
}

// routeTable returns the handlers by their pattern.
func (s *Server) routeTable() map[string]http.Handler {
	table := map[string]http.Handler{}
	open := func(path string, h http.HandlerFunc) { table["GET "+path] = h }
	state := func(path string, h http.HandlerFunc) { table["GET "+path] = s.guard(ScopeState, h) }
	debug := func(path string, h http.HandlerFunc) { table["GET /debug/"+path] = s.guard(ScopeProfiles, h) }
	table["GET /{$}"] = s.guard(ScopePages, http.HandlerFunc(s.index))
	open("/healthz", s.healthz)
	open("/readyz", s.readyz)
	state("/stats", statsHandler{s.view, make(chan struct{}, maxLargeStats)}.ServeHTTP)
	state("/broker", s.broker)
	state("/leader", s.leader)
	state("/nodes", s.nodes)
	state("/features", s.features)
	state("/topics", s.topics)
	state("/groups", s.groups)
	state("/groups/{name...}", s.members)
	if s.opts.Metrics {
		table["GET /metrics"] = s.guard(ScopeMetrics, newScraper(&s.opts))
	}
	debug("pprof/", pprof.Index)
	debug("pprof/cmdline", pprof.Cmdline)
	debug("pprof/profile", pprof.Profile)
	debug("pprof/symbol", pprof.Symbol)
	debug("pprof/trace", pprof.Trace)
	sampled := new(contention)
	debug("pprof/block", sampled.handler("block").ServeHTTP)
	debug("pprof/mutex", sampled.handler("mutex").ServeHTTP)
	if s.opts.Diagnostics != nil {
		debug("settings", s.settings)
		debug("stall-trace", s.stallTrace)
	}
	if s.opts.Stops != nil {
		table["POST "+StopPath] = s.guard(ScopeStop, http.HandlerFunc(s.reserveStop))
	}
	if s.opts.API != nil {
		table["/api/"] = s.opts.API
	}
	if s.opts.Console != nil {
		table["GET /ui/"] = s.guard(ScopePages, http.StripPrefix("/ui", s.opts.Console))
	}
	return table
}

// index serves a list of the routes for people with a browser.
func (s *Server) index(w http.ResponseWriter, _ *http.Request) {
	text := `MortarMQ admin API. See docs/reference/admin-api.md.

/healthz        200 while the broker serves, otherwise 503 with the reason
/readyz         200 while all nodes are healthy and connected; ?scope=node for a readiness probe
/broker         this broker
/leader         the current leader
/nodes          the nodes of the cluster, their connections and their lag
/features       the feature level and what it enables
/topics         all topics
/groups         all consumer groups; /groups/NAME lists a group's members
/stats          details of ?topic=NAME or ?group=NAME, as JSON
/debug/pprof/   profiles
`
	if s.opts.Diagnostics != nil {
		text += "/debug/settings the configuration, without secrets\n" +
			"/debug/stall-trace  the execution trace of the latest stall, with stall_trace\n"
	}
	if s.opts.Metrics {
		text += "/metrics        for Prometheus; ?scope=totals sums over topics, and ?topic=PATTERN selects some\n" +
			"                ?latency=PATTERN adds the latency histograms of some topics\n"
	}
	if s.opts.API != nil {
		text += "/api/v1/        the HTTP API, described at /api/v1/openapi.json\n"
	}
	if s.opts.Console != nil {
		text += "/ui/            the web console\n"
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, text) // a client that is gone needs no response
}

// snapshot asks the source for a snapshot. If there is none, it responds with the reason.
func (s *Server) snapshot(w http.ResponseWriter, r *http.Request, q coord.Query) (*Snapshot, bool) {
	snap, err := s.visibleSnapshot(r, q)
	if err != nil {
		replyUnavailable(w, err)
		return nil, false
	}
	return snap, true
}

func replyUnavailable(w http.ResponseWriter, err error) {
	http.Error(w, "broker state unavailable: "+err.Error(), http.StatusServiceUnavailable)
}

// visibleSnapshot returns what the caller of r may see. With an error, the snapshot is nil or incomplete.
func (s *Server) visibleSnapshot(r *http.Request, q coord.Query) (*Snapshot, error) {
	ctx, cancel := context.WithTimeout(r.Context(), snapshotTimeout)
	defer cancel()
	q.Filter = filterOf(r)
	snap, err := Listing(ctx, s.opts.Source, q)
	if err != nil {
		return snap, err
	}
	return withVisibleKafkaGroups(snap, q.Filter), nil
}

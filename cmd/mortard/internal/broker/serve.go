// Package broker starts, reloads and stops the parts of a running broker: its engine or cluster node, and its listeners.
package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/host"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/version"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/client"
)

// How long the steps of an orderly end may take. Acknowledged data is safe however they end.
const (
	drainTimeout  = 10 * time.Second // responses and client connections did not close cleanly
	recallTimeout = 6 * time.Second  // share consumers leave their queues; part of successionTimeout
	saveTimeout   = 2 * time.Second  // committing the leases of running jobs; part of drainTimeout
	closeTimeout  = 60 * time.Second // writing out and checkpointing
	adminTimeout  = 2 * time.Second  // requests of the admin port in progress
)

// autoWSAddr is where the broker listens if listen_ws is auto. It is a variable so that tests can use a free port.
var autoWSAddr = "127.0.0.1:7192"

// broker is the running process.
type broker struct {
	config *config.Config
	log    *slog.Logger
	lock   *host.DirLock
	source *source
	engine *engine.Engine // of a node on its own
	node   *node          // of one of a cluster
	client *client.Server
	admin  *adminPort // nil when it is switched off

	access     *access.Controller
	stopAccess func()
	homeTokens *homeTokens
	issuerKeys *keycache.Cache
}

// Serve runs the broker until the context ends.
func Serve(ctx context.Context, inv *config.Invocation, stdout io.Writer, logs *logqueue.Queue) error {
	level, err := config.ParseLevel(inv.Config.LogLevel)
	if err != nil {
		return err
	}
	log := logs.Logger(level)
	logqueue.CaptureLibraries(log)
	for _, text := range inv.Warnings {
		log.Warn(text, logevent.ConfigWarning.Attr())
	}
	b := &broker{config: &inv.Config, log: log, source: newSource(&inv.Config)}
	b.source.diagnostics.logs = logs
	err = b.start(ctx)
	if err == nil {
		logs.Flush(outputTimeout) // whoever waits for the announcement finds the start in the log
		err = b.announce(stdout, inv.ReadyFile)
	}
	if err == nil {
		there, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go b.lock.Watch(there, cancel)
		go b.watchPeers(there, inv)
		go b.source.diagnostics.watch(there, log)
		<-there.Done()
		if err := b.lock.CheckPresent(); err != nil {
			log.Error("the data directory is gone", logevent.BrokerDataDirGone.Attr(), "error", err)
			return err // an orderly end would write to it
		}
		log.Info("stopping", logevent.BrokerStopping.Attr(), "reason", context.Cause(ctx))
		b.notify(host.StateStopping)
	}
	return errors.Join(err, b.stop())
}

// start brings the parts up, the admin port first: a long recovery can be watched there.
func (b *broker) start(ctx context.Context) error {
	began := time.Now()
	c := b.config
	var err error
	b.lock, err = host.LockDir(c.DataDir)
	if err != nil {
		return err
	}
	setProcs(c.Shards) // for recovery; fitResources corrects it
	host.LimitWakeLatency(ctx, c.CPULatencyUs, b.log)
	b.log.Info("starting", logevent.BrokerStarting.Attr(), "version", version.Name(), "commit", version.Commit(), "data_dir", c.DataDir, "pid", os.Getpid())
	if b.lock.IsEmpty() {
		b.log.Info("the data directory is empty; if it should hold data, check that its volume is mounted", logevent.BrokerDataDirEmpty.Attr(), "data_dir", c.DataDir)
	}
	if q, ok := cgroup.CPUQuota(os.DirFS("/")); ok {
		b.log.Warn("a CPU limit throttles the broker whenever it uses up its quota, "+
			"which adds latency; remove the limit or raise it well above normal use", logevent.BrokerCPUQuota.Attr(),
			"processors", q.Processors(), "period", q.Period, "cgroup", q.Group)
	}
	if err := b.startAccess(ctx); err != nil {
		return err
	}
	secure, err := c.TLSConfig(b.log)
	if err != nil {
		return err
	}
	if c.ListenAdmin != config.Off {
		if err := b.startAdmin(ctx, secure); err != nil {
			return err
		}
	}
	serves, err := b.open(ctx)
	if err != nil {
		return err
	}
	b.storeIssuerKeys(ctx)
	b.watchSecurity(ctx, secure)
	o := client.Options{
		Addr: c.ListenClient, Loops: c.EventLoops, Access: b.access, Logger: b.log, Handler: serves, TLS: secure.Server(),
		TLSOptional: c.TLSOptional, NoSendfile: !c.Sendfile, RingSends: c.IOBackend != "pread", Stats: admin.Stats(b.source),
		KafkaLink: b.source.serveKafkaLink, Clustered: b.node != nil,
	}
	if c.ListenWS != config.Off {
		o.WSAddr, o.WSOrigins = c.ListenWS, c.WSOrigins
	}
	if c.ListenWS == config.Auto {
		o.WSAddr, o.WSOptional = autoWSAddr, true
	}
	srv, err := client.New(o)
	if err != nil {
		return err
	}
	if err := b.startKafka(secure); err != nil {
		return err
	}
	if err := b.startRocketMQ(secure); err != nil {
		return err
	}
	b.fitResources(ctx, srv)
	if err := srv.Start(ctx); err != nil {
		if o.WSAddr != "" {
			return fmt.Errorf("%w (%sthe addresses are listen_client, --listen-client, and listen_ws, --listen-ws)", err, taken(err))
		}
		return fmt.Errorf("%w (%sthe address is listen_client, --listen-client)", err, taken(err))
	}
	b.client = srv
	b.source.client.Store(srv)
	go b.source.loops.watch(ctx, b.source, b.log)
	if !c.HasTokens() && !c.RequiresClientCerts() {
		b.log.Warn("no tokens are configured: any local client has full access", logevent.ConfigNoTokens.Attr(), "key", "auth_token_digests")
	}
	attrs := []any{"client", srv.Addr().String(), "admin", b.adminAddr(), "took", time.Since(began).Round(time.Millisecond)}
	if ws := srv.WSAddr(); ws != nil {
		attrs = append(attrs, "ws", ws.String())
	}
	if addr := b.kafkaAddr(); addr != "" {
		attrs = append(attrs, "kafka", addr)
	}
	if addr := b.rocketMQAddr(); addr != "" {
		attrs = append(attrs, "rocketmq", addr)
	}
	if e := b.source.engine.Load(); e != nil {
		backend, _ := e.Backend()
		attrs = append(attrs, "io_backend", backend)
	}
	if b.admin != nil {
		attrs = append(attrs, "console", b.consoleURL())
	}
	b.log.Info("ready", append(attrs, logevent.BrokerReady.Attr())...)
	if b.node == nil { // a cluster node logs its own state changes
		go tellState(ctx, b.log, b.source.Healthy)
	}
	return nil
}

// stateEvery is how often a broker looks whether its state has changed, to log that.
const stateEvery = time.Second

// taken is what to think of where an address is in use.
func taken(err error) string {
	if errors.Is(err, syscall.EADDRINUSE) {
		return "is another broker running? "
	}
	return ""
}

// tellState logs the state changes of a standalone broker until it stops, such as a disk that fills up or has free
// space again.
func tellState(ctx context.Context, log *slog.Logger, healthy func() (ok bool, state string)) {
	tick := time.NewTicker(stateEvery)
	defer tick.Stop()
	_, last := healthy()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		ok, state := healthy()
		if state == last || ctx.Err() != nil {
			continue
		}
		last = state
		level := slog.LevelWarn
		if ok && strings.HasSuffix(state, ", serving") {
			level = slog.LevelInfo
		}
		log.Log(ctx, level, "broker state changed", logevent.BrokerStateChanged.Attr(), "state", state)
	}
}

// open opens the engine, or joins the cluster, and returns what serves the clients.
func (b *broker) open(ctx context.Context) (client.Handler, error) {
	var err error
	if b.config.Clustered() {
		b.node, err = openNode(ctx, b.config, b.source, b.access, b.log)
		if err != nil {
			return nil, err
		}
		b.source.node.Store(b.node)
		return *b.node, nil
	}
	o := b.config.EngineOptions(b.log)
	o.FixedCountUser, o.Latency = b.source.fixedCountUser, b.source.diagnostics.latency
	if o.Shards == 0 && b.lock.IsEmpty() {
		o.Shards = b.config.NewShards()
	}
	b.engine, err = engine.Open(o)
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", b.config.DataDir, err)
	}
	b.source.engine.Store(b.engine)
	return handler{b.engine}, nil
}

func (b *broker) adminAddr() string {
	if b.admin == nil {
		return config.Off
	}
	return b.admin.Addr().String()
}

// ready is the content of the ready file.
type ready struct {
	PID    int    `json:"pid"`
	Client string `json:"client"`
	Admin  string `json:"admin"`
	WS     string `json:"ws,omitempty"`
	Kafka  string `json:"kafka,omitempty"`

	RocketMQ string `json:"rocketmq,omitempty"`
}

// announce reports that the broker is ready, with one line on stdout and in the file at path, if one was requested.
func (b *broker) announce(stdout io.Writer, path string) error {
	r := ready{PID: os.Getpid(), Client: b.client.Addr().String(), Admin: b.adminAddr()}
	if ws := b.client.WSAddr(); ws != nil {
		r.WS = ws.String()
	}
	line := fmt.Sprintf("mortard ready: client=%s admin=%s", r.Client, r.Admin)
	if r.WS != "" {
		line += " ws=" + r.WS
	}
	r.Kafka = b.kafkaAddr()
	if r.Kafka != "" {
		line += " kafka=" + r.Kafka
	}
	r.RocketMQ = b.rocketMQAddr()
	if r.RocketMQ != "" {
		line += " rocketmq=" + r.RocketMQ
	}
	printLine := func() error {
		_, err := fmt.Fprintln(stdout, line)
		return err
	}
	if err := writeOrDetach(printLine); err != nil {
		b.log.Warn("cannot write the ready line", logevent.BrokerReadyLineFailed.Attr(), "error", err)
	}
	b.notify(host.StateReady)
	if path == "" {
		return nil
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	// Renamed into place, so that nobody reads half of it.
	tmp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("ready file: %w", err)
	}
	_, err = tmp.Write(append(text, '\n'))
	if err = errors.Join(err, tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("ready file: %w", errors.Join(err, os.Remove(tmp.Name())))
	}
	return nil
}

// notify reports a state to the service manager, and only logs a failure.
func (b *broker) notify(state string) {
	if err := writeOrDetach(func() error { return host.Notify(state) }); err != nil {
		b.log.Warn("cannot notify the service manager", logevent.BrokerNotifyFailed.Attr(), "error", err)
	}
}

// stop ends what start has begun, clients first, and gives the data directory free last.
func (b *broker) stop() error {
	began := time.Now()
	b.source.stopping.Store(true)
	var errs []error
	b.stopShareWorkers() // first, so that the other listeners keep serving while it waits
	recallTook := time.Since(began)
	if b.admin != nil {
		b.admin.api.Close() // its receivers leave their groups through the client port
	}
	b.stopRocketMQ() // likewise
	if b.client != nil {
		var saveTook time.Duration
		if b.node != nil {
			b.transferLeadership(successionTimeout - recallTook)
			b.node.Stopping()
			saveTook = b.saveLeases(b.node.SaveLeases)
			b.node.HandOver() // the clients may take a while to close
		} else {
			b.engine.Stopping()
			saveTook = b.saveLeases(b.engine.SaveLeases)
		}
		ctx, cancel := context.WithTimeout(context.Background(), drainTimeout-saveTook)
		if err := b.client.Shutdown(ctx); err != nil {
			b.log.Warn("client connections did not close cleanly", logevent.BrokerDrainFailed.Attr(), "error", err) // theirs, not ours: they reconnect
		}
		cancel()
	}
	b.stopKafka()
	if b.engine != nil {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		errs = append(errs, b.engine.Close(ctx))
		cancel()
	}
	if b.node != nil {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		errs = append(errs, b.node.close(ctx))
		cancel()
	}
	if b.admin != nil {
		ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
		if err := b.admin.Shutdown(ctx); err != nil {
			b.log.Debug("closing the admin port", "error", err)
		}
		cancel()
	}
	if b.stopAccess != nil {
		b.stopAccess()
	}
	if b.lock != nil {
		errs = append(errs, b.lock.Unlock())
	}
	err := errors.Join(errs...)
	if err == nil && b.client != nil {
		b.log.Info("stopped", logevent.BrokerStopped.Attr(), "took", time.Since(began).Round(time.Millisecond))
	}
	return err
}

// transferLeadership runs before the client ports close, so that consumers are redirected and can keep their leases.
func (b *broker) transferLeadership(timeout time.Duration) {
	if err := (succession{b.node, b.config.Successors()}).run(timeout); err != nil {
		b.log.Warn("cannot transfer the leadership; stopping without a successor",
			logevent.StopTransferFailed.Attr(), "error", err)
	}
}

// saveLeases runs before the client port closes, which ends the leases.
func (b *broker) saveLeases(save func(context.Context) error) (took time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if err := save(ctx); err != nil {
		b.log.Warn("cannot save the leases of running jobs; they may start again on other workers",
			logevent.LeasesNotSaved.Attr(), "error", err)
	}
	return time.Since(began)
}

// handler gives the client port the engine.
type handler struct{ *engine.Engine }

// NewIngress implements client.Handler.
func (h handler) NewIngress() client.Ingress { return h.Engine.NewIngress() }

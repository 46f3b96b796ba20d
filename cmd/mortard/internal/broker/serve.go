// Package broker starts, reloads and stops the parts of a running broker: its engine or cluster node, and its listeners.
package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cgroup"
	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/host"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/version"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/native"
)

// autoWSAddr is where the broker listens if listen_ws is auto. It is a variable so that tests can use a free port.
var autoWSAddr = "127.0.0.1:7192"

// broker is the running process.
type broker struct {
	config  *config.Config
	log     *slog.Logger
	lock    *host.DirLock
	source  *source
	backend backend
	node    *node // the backend, in a cluster; otherwise nil
	client  *native.Server
	admin   *adminPort // nil when it is switched off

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
	logs.SetFormat(inv.Config.Format())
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
		running, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go b.lock.Watch(running, cancel)
		go b.watchPeers(running, inv)
		go b.source.diagnostics.watch(running, log)
		<-running.Done()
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
	b.source.memory = newMemory(ctx, c, b.log)
	host.LimitWakeLatency(ctx, c.CPULatencyUs, b.log)
	var lease slog.Attr // the log omits an empty one
	if c.Clustered() {
		lease = slog.Int64("lease_ms", c.LeaseMs)
	}
	b.log.Info("starting", logevent.BrokerStarting.Attr(), "version", version.Name(), "commit", version.Commit(),
		"data_dir", c.DataDir, "pid", os.Getpid(), lease)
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
	if err := b.openBackend(ctx); err != nil {
		return err
	}
	b.source.backend.Store(&b.backend)
	b.storeIssuerKeys(ctx)
	b.watchSecurity(ctx, secure)
	o := native.Options{
		Addr: c.ListenClient, Loops: c.EventLoops, Access: b.access, Logger: b.log, Handler: b.backend, TLS: secure.Server(),
		TLSOptional: c.TLSOptional, NoSendfile: !c.Sendfile, RingSends: c.IOBackend != "pread", Stats: admin.Stats(b.source),
		KafkaLink: b.source.serveKafkaLink, Clustered: b.node != nil, Memory: b.source.memory.Pool,
		Sockets: b.source.memory.sockets, Headroom: b.source.memory.headroom.Gate, Leaders: b.source.leaderFeed(),
		SendWaits: &b.source.diagnostics.sendWaits,
	}
	if c.ListenWS != config.Off {
		o.WSAddr, o.WSOrigins = c.ListenWS, c.WSOrigins
	}
	if c.ListenWS == config.Auto {
		o.WSAddr, o.WSOptional = autoWSAddr, true
	}
	srv, err := native.New(o)
	if err != nil {
		return err
	}
	if err := b.startListeners(ctx, secure); err != nil {
		return err
	}
	b.fitResources(ctx, srv)
	if err := startInRole(ctx, "connection", srv.Start); err != nil {
		if o.WSAddr != "" {
			return fmt.Errorf("%w (%sthe addresses are listen_client, --listen-client, and listen_ws, --listen-ws)", err, addrInUseHint(err))
		}
		return fmt.Errorf("%w (%sthe address is listen_client, --listen-client)", err, addrInUseHint(err))
	}
	b.client = srv
	b.source.client.Store(srv)
	go b.source.loops.watch(ctx, b.source, b.log)
	if !c.HasTokens() && !c.RequiresClientCerts() {
		b.log.Warn("no tokens are configured: any local client has full access", logevent.ConfigNoTokens.Attr(), "key", "auth_token_digests")
	}
	attrs := []any{"client", srv.Addr().String(), "admin", b.adminAddr(), "took", time.Since(began).Round(time.Millisecond)}
	for _, port := range b.optionalPorts() {
		attrs = append(attrs, port.name, port.addr)
	}
	if s, ok := b.backend.(standalone); ok {
		ioBackend, _ := s.Backend()
		attrs = append(attrs, "io_backend", ioBackend)
	}
	if b.admin != nil {
		attrs = append(attrs, "console", b.consoleURL())
	}
	b.log.Info("ready", append(attrs, logevent.BrokerReady.Attr())...)
	if b.node == nil { // a cluster node logs its own state changes
		go logHealthChanges(ctx, b.log, b.source.report)
	}
	return nil
}

func (b *broker) adminAddr() string {
	if b.admin == nil {
		return config.Off
	}
	return b.admin.Addr().String()
}

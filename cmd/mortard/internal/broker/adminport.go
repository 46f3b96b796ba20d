package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/console"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
	"github.com/mortarmq/mortarmq/net/native"
	"github.com/mortarmq/mortarmq/net/peer"
)

// adminPort is the admin port's server with the HTTP API that it serves.
type adminPort struct {
	*admin.Server
	api *httpapi.API
}

// startAdmin opens the admin port. secure is the client port's TLS configuration, or nil.
func (b *broker) startAdmin(ctx context.Context, secure *config.TLS) error {
	c := b.config
	if !peer.Loopback(c.ListenAdmin) && !c.AdminNeedsLogin() {
		b.log.Warn("statistics, metrics and profiles on the admin port are open to the network; "+
			"to protect them, set auth_file and leave admin_auth out",
			logevent.ConfigAdminExposed.Attr(), "listen_admin", c.ListenAdmin)
	}
	gate := &httpapi.Gate{
		Access: b.access, IsOwnHost: ownHosts{c, b.source.currentPeers, secure}.has,
		OpenStatistics: !c.AdminNeedsLogin(), ClientCertificates: c.RequiresClientCerts(),
	}
	gate.Slots.Connections = config.AdminShare(config.FileLimit())
	nodes := func() map[int]string {
		addrs := map[int]string{}
		for _, p := range b.source.currentPeers() {
			addrs[p.NodeID] = p.ClientAddr
		}
		return addrs
	}
	dialer := &apiDialer{config: c, source: b.source, secure: secure, local: (*native.Server).LocalDialer}
	relay := &relayCheck{source: b.source, secure: secure}
	var server *admin.Server
	api := httpapi.New(httpapi.Options{
		Source: b.source, Gate: gate, Nodes: nodes, Dial: dialer.dial, Connections: b.source.connections,
		Peers:   b.source.apiPeers(secure != nil && !c.EncryptsPeers()),
		Latency: b.source.diagnostics.latency, Now: b.source.now,
		Listeners: func() httpapi.Listeners { return b.source.listeners(server) }, AcceptClock: b.source.acceptClock,
		Memory: b.source.memory.gateways, MemoryReport: b.source.memory.report, CutOff: relay.isCutOff,
		SendWaits: &b.source.diagnostics.sendWaits,
		LatencySource: httpapi.LatencySource{
			Counters: b.source.latencyCounters, Registry: b.source.Registry, Waits: newWaitSource(b.source, b.access),
		},
	})
	o := admin.Options{Addr: c.ListenAdmin, Source: b.source, Metrics: c.MetricsEnabled, Logger: b.log, API: api, Console: console.Handler()}
	o.Connections, o.Diagnostics = gate.Slots.Connections, &b.source.diagnostics
	o.Sockets = b.source.memory.sockets
	o.Authorizer, o.Stops = gate, b.source
	if c.AdminUsesTLS() {
		o.TLS, o.TLSOptional = secure.Admin(), c.AdminTLSOptional()
	}
	server = admin.New(o)
	if err := startInRole(ctx, "http", server.Start); err != nil {
		return fmt.Errorf("%w (%sthe address is listen_admin, --listen-admin)", err, addrInUseHint(err))
	}
	api.Start()
	b.source.api.Store(api)
	b.admin = &adminPort{server, api}
	return nil
}

// consoleURL returns where a browser on this host finds the console.
func (b *broker) consoleURL() string {
	addr := *b.admin.Addr().(*net.TCPAddr)
	if addr.IP.IsUnspecified() {
		addr.IP = net.IPv4(127, 0, 0, 1)
	}
	scheme := "http"
	if b.config.AdminUsesTLS() {
		scheme = "https"
	}
	return scheme + "://" + addr.String() + "/ui/"
}

// apiDialer connects the HTTP API or the RocketMQ listener to this node within the process, and to other nodes and
// replica groups through their client ports.
type apiDialer struct {
	config  *config.Config
	source  *source
	secure  *config.TLS
	local   func(srv *native.Server, remote string) func(context.Context, string, string) (net.Conn, error)
	options []goclient.Option
}

// withLocalLeaders lets a client within this process hear of a new leader from this node, without a connection.
func (s *source) withLocalLeaders() goclient.Option {
	return goclient.Internal.WithLocalLeaders(s.leaderFeed())
}

func (d *apiDialer) dial(ctx context.Context, token, remote string, opts ...goclient.Option) (*goclient.Client, error) {
	srv := d.source.client.Load()
	if srv == nil {
		return nil, errors.New("the broker is starting")
	}
	self, others := srv.Addr().String(), ""
	for _, p := range d.source.currentPeers() {
		if p.NodeID == d.config.NodeID {
			self = p.ClientAddr
		} else {
			others += "," + p.ClientAddr
		}
	}
	local := d.local(srv, remote)
	return goclient.Dial(ctx, self+others, append(slices.Concat(d.options, opts),
		goclient.WithToken(token), goclient.WithLogger(nil), d.source.withLocalLeaders(),
		goclient.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == self {
				return local(ctx, network, addr)
			}
			return dialBroker(ctx, d.secure, addr)
		}))...)
}

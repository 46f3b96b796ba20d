package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

// Options configures a Transport. The zero value of a field means its default.
type Options struct {
	// Self is this node's id.
	Self replica.NodeID
	// Addr is the TCP address to listen on, host:port. If Listener is set, the transport uses it instead, and closes
	// it.
	Addr     string
	Listener net.Listener
	// Peers are the addresses of the other nodes. They are resolved again for each connection.
	Peers map[replica.NodeID]string
	// ClientAddrs are the client addresses of all nodes, including this one. The transport uses them only to warn if
	// another node's differ.
	ClientAddrs map[replica.NodeID]string
	// Name returns the name of any node id for logs and errors. The default is its number.
	Name func(replica.NodeID) string
	// Secret is the key with which the nodes authenticate each other. It may be empty only if Addr and all Peers are on
	// loopback.
	Secret []byte
	// TLS encrypts all of this node's connections, even with nodes that do not set it. The secret still authenticates
	// the nodes, so there are no certificates to manage.
	TLS bool
	// Identity returns this node's current identity, for a handshake. It is called from any goroutine.
	Identity func() Identity
	// Healthy is polled at least every PingInterval. Its result is sent to the peers, along with the list of nodes that
	// this one is connected to (see Transport.Neighbors). It must not block. If it is nil, no reports are sent.
	Healthy func() bool
	// Serve responds to another node's Transport.Call, on a goroutine of its own. It returns false if it did nothing,
	// and the call is then declined. So is a call whose response exceeds peerwire.MaxCallBytes, and every call if Serve
	// is nil.
	Serve func(ctx context.Context, request []byte) (response []byte, served bool)
	// Handler receives the incoming frames and connection events.
	Handler Handler
	// Logger gets a line when a peer connects, disconnects or is refused, and one per lane at debug level. It defaults
	// to slog.Default().
	Logger *slog.Logger

	// LogQueue bounds the memory that is queued for a peer for each log, default 64 MiB. BulkQueue bounds the transfers,
	// and separately the calls, on the bulk lane, default 8 MiB. An empty queue accepts one frame of any size.
	LogQueue, BulkQueue int64
	// Unreleased bounds the bytes of payloads from one peer and lane that the handler has not released, default 64 MiB.
	// The connections of the log lane divide it, down to 4 MiB each. At its limit, a connection is not read until the
	// handler releases some.
	Unreleased int64

	// DialTimeout bounds the attempt to connect to one address, and HandshakeTimeout the handshake that follows. Both
	// default to 2 s.
	DialTimeout, HandshakeTimeout time.Duration
	// PingInterval is the time between PINGs, default 500 ms. IdleTimeout is how long a connection may receive nothing
	// before it is closed, default 3 s.
	PingInterval, IdleTimeout time.Duration
	// BackoffMin and BackoffMax bound the backoff between two connection attempts, default 20 ms and 500 ms. It doubles
	// after each failure. The actual pause is random, between half of it and all of it.
	BackoffMin, BackoffMax time.Duration

	// Dial replaces the default dialer, for tests.
	Dial func(ctx context.Context, addr string) (net.Conn, error)

	// maxVersion lets tests play a later release.
	maxVersion uint8
}

// Identity describes a node to its peers in the handshake.
type Identity struct {
	// Cluster is the id of the cluster that the node belongs to, zero while it belongs to none.
	Cluster replica.ClusterID
	// Logs is the number of its logs, 0 while it has none yet.
	Logs uint16
	// Level is the feature level that it has persisted and MaxLevel the highest that it supports; 0 stands for the base
	// level.
	Level, MaxLevel uint8
}

// Peer describes the other node of a connection, as learned in the handshake.
type Peer struct {
	Identity
	// Version is the protocol's version on this connection.
	Version uint8
	// TLS says that the connection is encrypted.
	TLS bool
	// Addr is the other end's address.
	Addr string
}

// Handler receives frames and connection events. For each link the calls are sequential: Connected or LogLinkConnected,
// the frames of that connection in order, then Disconnected. Calls for different links are concurrent, so a method that
// blocks delays only its own link. The handler must call Release exactly once on each payload.
type Handler interface {
	// Connected says that frames can be sent on the control or bulk lane from now on. What was sent on an earlier
	// connection and not acknowledged is lost.
	Connected(from replica.NodeID, lane peerwire.Lane, p Peer)
	// Writable reports that the queue of the control or bulk lane has space again after a send was refused.
	Writable(to replica.NodeID, lane peerwire.Lane)
	// LogLinkConnected and LogLinkWritable are the same for the logs that one link of the log lane carries.
	LogLinkConnected(from replica.NodeID, link peerwire.LogLink)
	LogLinkWritable(to replica.NodeID, link peerwire.LogLink)
	// Disconnected says that a connection of any lane is gone, and why.
	Disconnected(from replica.NodeID, lane peerwire.Lane, err error)

	// Message receives a message for replica.Node. The handler may keep m.
	Message(from replica.NodeID, m *replica.Message)
	// Append, Flushed and Reject receive those frames. The structs are valid only during the call.
	Append(from replica.NodeID, a *peerwire.Append, payload peerwire.Payload)
	Flushed(from replica.NodeID, f *peerwire.Flushed)
	Reject(from replica.NodeID, r *peerwire.Reject)
	// Bulk receives a frame of the bulk lane. The handler may keep f. payload is nil if that kind of frame has none.
	Bulk(from replica.NodeID, f peerwire.BulkFrame, payload peerwire.Payload)
}

const (
	defaultLogQueueBytes   = 64 << 20
	defaultBulkQueueBytes  = 8 << 20
	defaultUnreleasedBytes = 64 << 20
	// minUnreleasedBytes lets a connection receive rounds while earlier ones are written.
	minUnreleasedBytes = 4 << 20
	// controlQueueBytes bounds a peer's queue on the control lane. Its messages are small, and their sender repeats
	// them.
	controlQueueBytes = 1 << 20
	// maxQueuedFrames bounds the frames that wait for a peer in one stream.
	maxQueuedFrames = 16384
	// maxPeers bounds the nodes of a cluster.
	maxPeers = 15
)

func (o *Options) setDefaults() {
	set := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	setBytes := func(n *int64, v int64) {
		if *n <= 0 {
			*n = v
		}
	}
	setBytes(&o.LogQueue, defaultLogQueueBytes)
	setBytes(&o.BulkQueue, defaultBulkQueueBytes)
	setBytes(&o.Unreleased, defaultUnreleasedBytes)
	set(&o.DialTimeout, 2*time.Second)
	set(&o.HandshakeTimeout, 2*time.Second)
	set(&o.PingInterval, 500*time.Millisecond)
	set(&o.IdleTimeout, 3*time.Second)
	set(&o.BackoffMin, 20*time.Millisecond)
	set(&o.BackoffMax, 500*time.Millisecond)
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Dial == nil {
		o.Dial = netdial.Dialer{PerAddressTimeout: o.DialTimeout}.Dial
	}
	if o.maxVersion == 0 {
		o.maxVersion = peerwire.NewestVersion
	}
}

func (o *Options) validate() error {
	var errs []error
	if o.Identity == nil || o.Handler == nil {
		errs = append(errs, errors.New("Identity and Handler must be set"))
	}
	if len(o.Peers) > maxPeers {
		errs = append(errs, fmt.Errorf("there are %d peers: use at most %d", len(o.Peers), maxPeers))
	}
	if len(o.ClientAddrs) > maxPeers+1 {
		errs = append(errs, fmt.Errorf("there are client addresses of %d nodes: use at most %d", len(o.ClientAddrs), maxPeers+1))
	}
	if addr, ok := o.Peers[o.Self]; ok {
		errs = append(errs, fmt.Errorf("node %d, at %s, is this node itself", o.Self, addr))
	}
	listen := o.Addr
	if o.Listener != nil {
		listen = o.Listener.Addr().String()
	}
	if len(o.Secret) == 0 {
		addrs := []string{listen}
		for _, a := range o.Peers {
			addrs = append(addrs, a)
		}
		for _, a := range addrs {
			if !Loopback(a) {
				errs = append(errs, fmt.Errorf("there is no secret, and %s is reachable from the network", a))
			}
		}
	}
	return errors.Join(errs...)
}

// Loopback reports whether only this machine can reach addr, which is host:port. Names other than localhost are not
// resolved.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/sockmem"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/internal/workqueue"
)

// Broker is an *engine.Engine or an *cluster.Node.
type Broker interface{ View() engine.View }

// Node is a broker as Kafka clients see it.
type Node struct {
	ID int
	// Addr is the host:port that clients are told to connect to. A standalone broker may leave it empty. Each client is
	// then told the address at which it reached the broker.
	Addr string
	// ExternalAddr is the host:port that is advertised to the clients that connect through Options.ExternalAddr.
	ExternalAddr string
}

// Options configures a Server.
type Options struct {
	// Addr is the TCP address to listen on; port 0 picks a free one.
	Addr string
	// ExternalAddr is a second address to listen on, or empty. Its clients are told each Node.ExternalAddr.
	ExternalAddr string
	Broker       Broker
	// Access authenticates and authorizes every request. It is required.
	Access *access.Controller
	// Nodes lists all nodes, this one included. Empty means a standalone broker with id 0.
	Nodes []Node
	// Cluster is nil for a standalone broker.
	Cluster Cluster
	// CutOff, if set, reports whether this node knows no leader although the other nodes may have one. The server then
	// closes its ports for some seconds at a time, so that clients try those nodes. It also does so during a refill.
	CutOff func() bool
	// DataDir is the directory in which a cluster node records that its replica group has joined a Kafka cluster of
	// several replica groups. If it is empty, the record is kept only in memory.
	DataDir string
	// Rack is the zone of this node, or empty. NodeID is this node's id in Nodes.
	Rack   string
	NodeID int
	// ExpediteCommits, if set, is called when a follower reports that it has consumers. For the duration d, the leader
	// should then tell that follower of each commit at once. It must not block.
	ExpediteCommits func(follower int, d time.Duration)
	// DialMember connects to another replica group of the Kafka cluster, and logs in with the token that the replica
	// groups use among themselves. LinkAccess describes that token and this broker's logins for the controller. A
	// secondary needs both functions.
	DialMember func(context.Context, kafkahome.Member) (kafkahome.Conn, error)
	LinkAccess func() kafkahome.Access
	// PlainTopicUsers, if set, lists the native connections that have used a topic directly, without looking up a route
	// as clients of a spread topic do.
	PlainTopicUsers func(id uint16, name string) []string
	// TLS, if set, is required of clients unless TLSOptional is set too.
	TLS         *tls.Config
	TLSOptional bool
	// AutoCreate lets a Metadata request create the topics that it names.
	AutoCreate bool
	// AllowFewerReplicas accepts a replication factor above the number of nodes, which Kafka refuses.
	AllowFewerReplicas bool
	// Sendfile sends backlogs that are in the page cache directly from their segment files, except over TLS. If a file
	// is damaged after the broker has verified it, only consumers that check CRCs notice.
	Sendfile bool
	// VerifiedSendfile is like Sendfile, but the broker verifies the files for each response. Sendfile overrides it.
	VerifiedSendfile bool
	// DefaultPartitions is for topics that are created without a count. The default is 4.
	DefaultPartitions int
	// Queues provides the work queues behind share groups. If it is nil, share groups are not offered. The server
	// closes it.
	Queues workqueue.Queues
	// DefaultLease is the lease of a work queue that sets none. The default is 30 s.
	DefaultLease time.Duration
	// LoginTimeout bounds the TLS and SASL handshakes of a connection. Time spent waiting for a turn at Handshakes does
	// not count. The default is 5 s.
	LoginTimeout time.Duration
	// Handshakes limits how many TLS handshakes use the CPU at once. It defaults to handshake.Shared.
	Handshakes *handshake.Gate
	// Memory is the pool from which the listener's budgets borrow. If it is nil, each has its full size.
	Memory *budget.Pool
	// Sockets bounds the kernel's buffers of the connections. It may be nil.
	Sockets *sockmem.Limiter
	// SendWaits receives the times for which ready messages wait to be written. It may be nil.
	SendWaits *sendwait.Table
	// Headroom admits connections, offsets, group members and transactional ids. If it is nil, only fixed limits apply.
	Headroom *headroom.Gate
	// Logger defaults to slog.Default().
	Logger *slog.Logger

	// transferCheckInterval lets tests make the checks of a transferWatch themselves.
	transferCheckInterval time.Duration
	// skipClock lets tests choose how long skipping a gap takes.
	skipClock func() time.Time
}

// Limits, in bytes where they are sizes. docs/reference/limits.md lists those that clients notice.
const (
	// maxProduceBytes bounds a Produce request. It is Kafka's default limit, and standard clients fill requests up to
	// it.
	maxProduceBytes = 100 << 20
	maxRequestBytes = 1 << 20
	// maxLoginBytes bounds a request before login. It is large enough for the longest token.
	maxLoginBytes = 68 << 10
	// These bound the number of entries in one request, and so the size of its response. maxAdminEntries applies to the
	// requests that make changes, such as CreateTopics.
	maxProduceBatches     = 1 << 14
	maxRequestTopics      = 1 << 16
	maxDescribedResources = 1 << 13
	maxAdminEntries       = 1024
	// maxPipelinedRequests is how many Produce requests a connection may have in progress. At the limit, the listener
	// stops reading from the connection.
	maxPipelinedRequests = 64

	// maxInflatedBytes bounds the decompressed size of one request's records. maxConcurrentInflates bounds the batches
	// that the listener decompresses at once.
	maxInflatedBytes      = 128 << 20
	maxConcurrentInflates = 8

	// maxFetchBytes bounds the records of one Fetch response. The response's first batch may exceed it.
	maxFetchBytes = 16 << 20
	maxFetchWait  = time.Minute

	defaultMaxConnections = 1024

	// idleTimeout is how long a connection may stay open without a request. It is longer than any rebalance that
	// clients wait for by default.
	idleTimeout = 10 * time.Minute
	// transferTimeout is the time to receive the rest of a request, or to send a response. A response with records may
	// take longer, as long as it is never idle for this time.
	transferTimeout = 30 * time.Second
	// slowOperationTimeout bounds topic changes and lookups by time. It is below the clients' usual request timeout.
	slowOperationTimeout = 25 * time.Second
	// failedLoginDelay is how long the listener waits before it responds to a failed login.
	failedLoginDelay = 100 * time.Millisecond
)

// endpoint is a parsed Node. An empty host stands for the connection's local address.
type endpoint struct {
	id, port int32
	host     string
}

// validateAndParseNodes checks the options, fills in their defaults, and returns the parsed Nodes.
func (o *Options) validateAndParseNodes() ([]endpoint, error) {
	if o.Broker == nil || o.Access == nil {
		return nil, errors.New("kafka: Broker and Access are required")
	}
	o.transferCheckInterval = cmp.Or(o.transferCheckInterval, transferCheckInterval)
	if o.skipClock == nil {
		o.skipClock = time.Now
	}
	o.Handshakes = cmp.Or(o.Handshakes, handshake.Shared)
	o.DefaultPartitions, o.LoginTimeout = cmp.Or(o.DefaultPartitions, 4), cmp.Or(o.LoginTimeout, 5*time.Second)
	o.Logger, o.DefaultLease = cmp.Or(o.Logger, slog.Default()), cmp.Or(o.DefaultLease, 30*time.Second)
	nodes := make([]endpoint, max(len(o.Nodes), 1))
	for i, n := range o.Nodes {
		nodes[i].id = int32(n.ID)
		if n.Addr == "" && len(o.Nodes) == 1 {
			break
		}
		host, text, _ := net.SplitHostPort(n.Addr)
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || host == "" {
			return nil, fmt.Errorf("kafka: the address of node %d is %q: use host:port", n.ID, n.Addr)
		}
		nodes[i].host, nodes[i].port = host, int32(port)
	}
	return nodes, nil
}

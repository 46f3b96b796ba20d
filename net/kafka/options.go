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
	"github.com/mortarmq/mortarmq/internal/handshake"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/workqueue"
)

// Broker is an *engine.Engine or an *engine.Node.
type Broker interface{ View() engine.View }

// Node is a broker as Kafka clients see it.
type Node struct {
	ID int
	// Addr is the host:port that clients are told to connect to. For a standalone broker it may be empty, which means the address at which
	// the client reached it.
	Addr string
	// ExternalAddr is Addr for the clients of Options.ExternalAddr.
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
	// DataDir is where a cluster node records that its replica group is in a Kafka cluster of several. If it is empty,
	// the record ends with the Server.
	DataDir string
	// Rack is the zone of this node, or empty. Its id in Nodes is NodeID.
	Rack   string
	NodeID int
	// ExpediteCommits, if set, is called when a follower has consumers and so wants to learn of commits at once, for the
	// time given. It must not block.
	ExpediteCommits func(follower int, d time.Duration)
	// DialMember connects to another replica group of the Kafka cluster, with the link's token. LinkAccess describes
	// that token and the logins to the controller. Without them, this replica group cannot be a secondary.
	DialMember func(context.Context, kafkahome.Member) (kafkahome.Conn, error)
	LinkAccess func() kafkahome.Access
	// PlainTopicUsers, if set, describes the native connections that have used a topic without following routes.
	PlainTopicUsers func(id uint16, name string) []string
	// TLS, if set, is required of clients unless TLSOptional is set too.
	TLS         *tls.Config
	TLSOptional bool
	// AutoCreate lets a Metadata request create the topics that it names.
	AutoCreate bool
	// Sendfile sends cached backlogs from their files, except over TLS. Only consumers that verify CRCs then
	// notice damage that a file suffers after the broker has verified it.
	Sendfile bool
	// VerifiedSendfile is like Sendfile, but the broker verifies the files for each response. Sendfile overrides it.
	VerifiedSendfile bool
	// DefaultPartitions is for topics that are created without a count. The default is 4.
	DefaultPartitions int
	// Queues serves share groups, which are not offered without it. The server closes it.
	Queues workqueue.Queues
	// DefaultLease is the lease of a work queue that sets none. The default is 30 s.
	DefaultLease time.Duration
	// LoginTimeout is the time for the TLS and SASL handshakes, apart from waits for Handshakes. The default is 5 s.
	LoginTimeout time.Duration
	// Handshakes bounds the TLS handshakes that compute at once. It defaults to handshake.Shared.
	Handshakes *handshake.Gate
	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// Limits, in bytes where they are sizes. docs/reference/limits.md lists them.
const (
	// maxProduceBytes is Kafka's own default, up to which stock clients fill a request.
	maxProduceBytes = 100 << 20
	maxRequestBytes = 1 << 20
	// maxLoginBytes bounds a request before login. The longest token fits.
	maxLoginBytes = 68 << 10
	// These bound the entries of one request, and with them its response. maxAdminEntries is for changes of topics.
	maxProduceBatches     = 1 << 14
	maxRequestTopics      = 1 << 16
	maxDescribedResources = 1 << 13
	maxAdminEntries       = 1024
	// maxPipelined is how many Produce requests a connection may have in progress before it is no longer read.
	maxPipelined = 64

	// maxInflatedBytes bounds the decompressed records of one request, and inflateSlots the batches being decompressed at once.
	maxInflatedBytes = 128 << 20
	inflateSlots     = 8

	// maxFetchBytes bounds the records of one Fetch response, apart from an oversized first batch.
	maxFetchBytes = 16 << 20
	maxFetchWait  = time.Minute

	defaultMaxConnections = 1024

	// idleTimeout is longer than any rebalance that clients wait for by default.
	idleTimeout = 10 * time.Minute
	// transferTimeout is the time to receive the rest of a request, or to send a response.
	transferTimeout = 30 * time.Second
	// workTimeout bounds topic changes and lookups by time. It is below the clients' usual request timeout.
	workTimeout = 25 * time.Second
	// failedLoginDelay precedes the response to a wrong token.
	failedLoginDelay = 100 * time.Millisecond
)

// endpoint is a parsed Node. An empty host stands for the connection's local address.
type endpoint struct {
	id, port int32
	host     string
}

// prepare fills in the defaults, checks the options and parses Nodes.
func (o *Options) prepare() ([]endpoint, error) {
	if o.Broker == nil || o.Access == nil {
		return nil, errors.New("kafka: Broker and Access are required")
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

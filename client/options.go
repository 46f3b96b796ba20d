package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// config is what the Options set.
type config struct {
	link           link.Config
	readPreference ReadPreference
	gatewayMemory  MemoryLimit       // nil without WithGateway
	spareIDs       *spareProducerIDs // nil without WithSharedProducerIDs
	// maxDraftMessages, unless 0, replaces the constant of that name. Tests use it to get a PUB for each message.
	maxDraftMessages int

	// openFiles reads these files, and sets the token source and the TLS source of link.
	tokenFile *string
	tlsFiles  *TLSFiles
}

// optionErrors collects everything that is wrong with some options.
type optionErrors []error

func (p *optionErrors) add(format string, args ...any) { *p = append(*p, fmt.Errorf(format, args...)) }

// validate reports every problem at once.
func (c *Client) validate() error {
	cfg := c.cfg
	var p optionErrors
	if len(cfg.Token) > 0xFFFF {
		p.add("the token has %d bytes, the limit is 65535", len(cfg.Token))
	}
	if c.options.readPreference > ReadFollower {
		p.add("unknown read preference %d", c.options.readPreference)
	}
	if cfg.DialTimeout <= 0 {
		p.add("the dial timeout %v is not positive", cfg.DialTimeout)
	}
	if cfg.Keepalive <= 0 || cfg.Keepalive > 40*time.Second {
		p.add("the keepalive %v is outside 0..40s: the broker closes after 45s of silence", cfg.Keepalive)
	}
	if cfg.BackoffMin <= 0 || cfg.BackoffMax < cfg.BackoffMin {
		p.add("the backoff %v..%v is not a range", cfg.BackoffMin, cfg.BackoffMax)
	}
	return errors.Join(p...)
}

// Option changes how a Client connects.
type Option func(*config)

// WithToken sets the authentication token. The default is none, which a broker without configured tokens accepts.
func WithToken(token string) Option { return func(c *config) { c.link.Token = []byte(token) } }

// WithTokenSource makes the Client get its tokens from source, in place of WithToken. Use it for OIDC tokens, which
// expire: the Client renews them on its open connections, so consumers keep their messages. A nil source does nothing.
//
// The Client calls source when it first connects, and again once half of the token's lifetime has passed. If source
// fails or returns the same token, it is called again later. A token that does not expire is requested for each new
// connection, also after the broker has revoked it. Calls do not overlap, and must return when ctx ends.
//
// If a token expires before there is a new one, publishes and deliveries wait, and handlers have ten minutes to finish.
func WithTokenSource(source func(ctx context.Context) (string, error)) Option {
	return func(c *config) {
		if source != nil {
			c.link.TokenCache, c.tokenFile = link.NewTokenCache(source), nil
		}
	}
}

// ErrTokenExpired means that the token has expired and the source of WithTokenSource has not supplied a new one.
const ErrTokenExpired = protocol.CodeTokenExpired

// WithTLS makes connections use TLS. Each node's certificate must be valid for the host in its address, or for
// c.ServerName. A nil c is the default configuration, which trusts the machine's certificate authorities. Do not change
// c afterwards. For certificates that are renewed, see WithTLSFiles and WithTLSSource.
func WithTLS(c *tls.Config) Option {
	return WithTLSSource(func(context.Context) (*tls.Config, error) { return c, nil })
}

// WithLogger sets the logger for handler errors, lost connections, retries and refusals. The default is slog.Default;
// nil discards them. Its handler must not block, because the goroutines that read from the broker call it.
func WithLogger(l *slog.Logger) Option {
	if l == nil {
		l = slog.New(slog.DiscardHandler)
	}
	return func(c *config) { c.link.Logger = l }
}

// WithDialTimeout bounds one attempt to connect and authenticate. The default is 5 s. The lookup of a host name
// has another 15 s.
func WithDialTimeout(d time.Duration) Option { return func(c *config) { c.link.DialTimeout = d } }

// WithKeepalive sets how long a connection may be idle before a PING is sent. The maximum is 40 s, because the broker
// closes a connection after 45 s of silence. A broker that sends nothing for three times as long, and at least 5 s, is
// considered dead. The default is 15 s, or 5 s if Dial was given several nodes.
func WithKeepalive(d time.Duration) Option { return func(c *config) { c.link.Keepalive = d } }

// WithBackoff sets the first and the longest pause between attempts to reconnect, and between retries that the broker
// asks for. The pause doubles each time and has some jitter. The defaults are 500 ms and 30 s. Every node is tried once
// before a pause. During an election the pauses are at most 250 ms at first, and at most 1 s later.
func WithBackoff(first, longest time.Duration) Option {
	return func(c *config) { c.link.BackoffMin, c.link.BackoffMax = first, longest }
}

// WithDialer replaces the function that opens TCP connections, for proxies and tests. nil is the default.
func WithDialer(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return func(c *config) { c.link.Dial = dial }
}

// ProducerOptions are a Producer's settings. The zero value is ready to use.
type ProducerOptions struct {
	// Durability is requested for every publish. The zero value uses the topic's setting, whose default is quorum.
	Durability Durability
	// MaxInFlight is how many messages per partition may be in flight before Send blocks, at most
	// protocol.ProducerWindow (1,024). The default is 1,024 too, except that a partition may have more messages, up to
	// 2 MiB. All partitions together may have 32,768. SendBatch waits until its partitions are below these limits, and
	// may then queue more than can be sent at once.
	MaxInFlight int
	// MaxBufferedBytes bounds the memory of publishes in flight; Send blocks beyond it. The default is 64 MiB. A single
	// larger message or batch is accepted when nothing else is in flight. While SendFunc callbacks are running, the
	// limit is doubled. If senders still have to wait for the callbacks, it is raised further after 10 ms, 20 ms, 40 ms
	// and so on. On a spread topic it applies to each replica group.
	MaxBufferedBytes int
	// DeliveryTimeout is how long a partition or the connection may keep failing before its publishes in flight fail
	// with ErrDeliveryTimeout. The default is 2 minutes.
	DeliveryTimeout time.Duration
	// Route chooses the partition of each message, a number below `partitions`. By default the topic's KeyHash
	// decides, or round robin without a key. It is called in the order of the sends with the Producer's lock
	// held, and must not block. For a keyed message on a spread topic, `partitions` is the topic's KeyPartitions, so
	// adding partitions does not remap keys. The function may still return any partition of the topic.
	Route func(key []byte, partitions uint16) uint16
	// Plain publishes without a producer id and sequence. A retry after a lost connection or a refusal may then store a
	// message twice, or out of order.
	Plain bool
	// Compression compresses each batch; one that would not shrink is sent uncompressed.
	Compression Compression
	// BatchWindow replaces MaxInFlight. It ranges from MaxInFlight to 32,768. Setting either option
	// replaces the default window of 2 MiB with a number of messages.
	BatchWindow int
	// Murmur2 routes keys with KeyHashMurmur2 even if the topic has another hash. It is for a topic that Kafka
	// producers write, but that was created without that hash. Route overrides it.
	Murmur2 bool
	// FailFast ends a publish with ErrNotStored when a quota or a full disk refuses it, instead of retrying. Those that
	// wait behind it in its partition fail too. It has no effect with Plain.
	FailFast bool
}

func (o *ProducerOptions) setDefaults() error {
	o.BatchWindow = cmp.Or(o.BatchWindow, o.MaxInFlight) // if both are 0, the window is limited in bytes instead
	if o.MaxInFlight == 0 {
		o.MaxInFlight = protocol.ProducerWindow
	}
	if o.MaxBufferedBytes == 0 {
		o.MaxBufferedBytes = 64 << 20
	}
	if o.DeliveryTimeout == 0 {
		o.DeliveryTimeout = 2 * time.Minute
	}
	var p optionErrors
	if o.Durability > protocol.DurabilityQuorum {
		p.add("unknown durability %d", o.Durability)
	}
	if o.MaxInFlight < 1 || o.MaxInFlight > protocol.ProducerWindow {
		p.add("option MaxInFlight %d is outside 1..%d", o.MaxInFlight, protocol.ProducerWindow)
	}
	if o.BatchWindow != 0 && o.BatchWindow != o.MaxInFlight &&
		(o.BatchWindow < o.MaxInFlight || o.BatchWindow > maxPublishesInFlight) {
		p.add("option BatchWindow %d is outside %d (MaxInFlight)..%d", o.BatchWindow, o.MaxInFlight,
			maxPublishesInFlight)
	}
	if !batch.Codec(o.Compression).Valid() {
		p.add("unknown compression %d", o.Compression)
	}
	if o.MaxBufferedBytes < 1 {
		p.add("option MaxBufferedBytes %d is not positive", o.MaxBufferedBytes)
	}
	if o.DeliveryTimeout < 0 {
		p.add("option DeliveryTimeout %v is negative", o.DeliveryTimeout)
	}
	return errors.Join(p...)
}

// ConsumerOptions are a Consumer's settings. The zero value is ready to use.
type ConsumerOptions struct {
	// Start is where a new group begins: StartEarliest (the zero value) or StartLatest.
	Start StartPolicy
	// CreditCount and CreditBytes are the flow-control window, which bounds the consumer's memory: how many messages,
	// and how many bytes of keys and values, may be delivered but unfinished. The defaults are 256 and 2 MiB, and the
	// maximums 65,535 and 64 MiB. A message from a batch counts with its headers and framing. A message larger than
	// CreditBytes raises the window once, to 17 MiB. Without Pull, a window of 256 or more messages may be exceeded by
	// one batch. RunBatch raises the default CreditCount to 16,384.
	//
	// If a consumer dies, every message in its window uses up an attempt, started or not. For its last attempt the
	// broker delivers a message alone.
	//
	// Raise CreditCount to read backlogs faster. Above the default, and while more messages of a partition wait, ACKs
	// are gathered for up to 20 ms, 1 MiB or a quarter of the window. A crash has those messages redelivered too.
	CreditCount int
	CreditBytes int
	// SharedCreditCount replaces CreditCount in a shared group, where a message that waits in this consumer is withheld
	// from the other members. The default is CreditCount if that is set, and otherwise Concurrency. Raise it for
	// handlers that take less than a round trip, or to hold several messages from Messages or Receive at once. It
	// covers all shares of a spread topic together, and counts handlers that are still running after their delivery has
	// ended. See Consumer.Shared.
	SharedCreditCount int
	// Proxy says that the consumer only passes messages on to workers that fail independently of it, as a gateway does.
	// The broker then keeps delivering other messages to the consumer while it has a message that is on its last
	// attempt.
	Proxy bool
	// Pull requests messages with one PULL at a time, instead of letting the broker push them while there is credit. It
	// costs a round trip per batch. Use it only if pushed delivery causes problems for your broker or network.
	Pull bool
	// GroupSettings is a JSON object of settings for a new group, such as {"retry":"rocketmq"} or a marshaled
	// admin.GroupSettings. Joining an existing group with other settings fails with ErrGroupExistsMismatch. If it is
	// empty, the consumer accepts the group as it is. A running consumer follows later changes, also into a work queue.
	GroupSettings []byte
	// Broadcast delivers every partition to every member of the group. Each member has its own position, which begins
	// at Start and survives lost connections and broker restarts for as long as the membership lasts. A failed message
	// is dropped: it is neither retried nor dead-lettered. All members of a group must agree on Broadcast, or joining
	// fails with ErrGroupExistsMismatch.
	Broadcast bool
	// ContinueWithoutLeader keeps the Consumer reading from the last node when a cluster has lost its majority. That
	// gives up exclusive ownership: a member keeps its partitions, a Consumer that was not a member reads them all, and
	// others may do the same. Nothing is committed meanwhile, so AckSync fails, failed messages are not retried, and
	// everything is redelivered once there is a leader. Ordered, shared, paused and tag-filtered groups still wait for
	// the leader. See Consumer.Detached.
	ContinueWithoutLeader bool
	// OnAssign is called when the consumer gets a partition, before its first message. OnRevoke is called when the
	// consumer gives one up, after its last message has ended and before another member can have it. lost reports that
	// another member may already have it, because the membership ended or the unfinished messages took too long. Close
	// calls OnRevoke for every partition. If a partition returns after an interruption, the missed OnRevoke is called
	// before OnAssign.
	//
	// The calls are made in order, one at a time, on their own goroutine. The broker waits 5 s for OnRevoke to return;
	// running handlers get the group's handover_ms first (see Handler). Either function may be nil.
	OnAssign func(partition uint16)
	OnRevoke func(partition uint16, lost bool)
	// Concurrency is how many handlers Run may execute at once, each on a different partition unless the group is
	// shared. The default is 1 and the maximum 1,024.
	Concurrency int
	// ParallelKeys lets handlers process different keys of one partition concurrently. Messages are then ordered per
	// key rather than per partition, and those without a key are unordered. It cannot be combined with CumulativeAcks.
	ParallelKeys bool
	// CumulativeAcks makes Run acknowledge up to 32 successful messages of a partition with one ACK. It suits handlers
	// that take microseconds. After a crash, up to 32 more finished messages are redelivered.
	CumulativeAcks bool
	// Lease is rarely needed: the broker reports the group's lease, and the consumer renews after a third of it. If
	// Lease is set and shorter, it is used instead.
	Lease time.Duration
	// MaxProcessing is how long the library renews the lease of a message that a handler has started, or that was taken
	// from Messages. After that the lease expires and the broker redelivers the message. Messages that are still
	// waiting for their turn do not expire. The default is 5 minutes.
	//
	// A handler of Run that has not returned after twice that time counts as hung, because it blocks its whole
	// partition. The Consumer logs that, calls OnRevoke and leaves the group so that other members take over. It
	// rejoins when its handlers have returned. A member of a broadcast group stays, since nobody could take over.
	MaxProcessing time.Duration
}

const (
	maxCreditCount      = 65535
	maxCreditBytes      = 64 << 20
	largestMessageBytes = 17 << 20 // a value, a dead letter's envelope and a key, rounded up
	maxConcurrency      = 1024
	minLease            = 3 * time.Second // a lease this short is renewed every second
	defaultCreditCount  = 256
	defaultCreditBytes  = 2 << 20
)

func (o *ConsumerOptions) setDefaults() error {
	o.SharedCreditCount = cmp.Or(o.SharedCreditCount, o.CreditCount, max(o.Concurrency, 1))
	if o.CreditCount == 0 {
		o.CreditCount = defaultCreditCount
	}
	if o.CreditBytes == 0 {
		o.CreditBytes = defaultCreditBytes
	}
	if o.Concurrency == 0 {
		o.Concurrency = 1
	}
	if o.MaxProcessing == 0 {
		o.MaxProcessing = 5 * time.Minute
	}
	var p optionErrors
	if o.Start > protocol.StartLatest {
		p.add("unknown start policy %d", o.Start)
	}
	if o.CreditCount < 1 || o.CreditCount > maxCreditCount {
		p.add("option CreditCount %d is outside 1..%d", o.CreditCount, maxCreditCount)
	}
	if o.SharedCreditCount != o.CreditCount && (o.SharedCreditCount < 1 || o.SharedCreditCount > maxCreditCount) {
		p.add("option SharedCreditCount %d is outside 1..%d", o.SharedCreditCount, maxCreditCount)
	}
	if o.CreditBytes < 1 || o.CreditBytes > maxCreditBytes {
		p.add("option CreditBytes %d is outside 1..%d", o.CreditBytes, maxCreditBytes)
	}
	if o.Concurrency < 1 || o.Concurrency > maxConcurrency {
		p.add("option Concurrency %d is outside 1..%d", o.Concurrency, maxConcurrency)
	}
	if o.ParallelKeys && o.CumulativeAcks {
		p.add("options ParallelKeys and CumulativeAcks exclude each other")
	}
	if o.Lease != 0 && o.Lease < minLease {
		p.add("option Lease %v is shorter than %v: leave it unset to follow the group's lease", o.Lease, minLease)
	}
	if len(o.GroupSettings) > 0xFFFF {
		p.add("option GroupSettings has %d bytes, the limit is 65535", len(o.GroupSettings))
	}
	if o.MaxProcessing < 0 {
		p.add("option MaxProcessing %v is negative", o.MaxProcessing)
	}
	return errors.Join(p...)
}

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
	link  link.Config
	reads ReadPreference
}

// validate reports every problem at once.
func (c *Client) validate() error {
	cfg := c.cfg
	var problems []error
	if len(cfg.Token) > 0xFFFF {
		problems = append(problems, fmt.Errorf("the token has %d bytes, the limit is 65535", len(cfg.Token)))
	}
	if c.options.reads > ReadFollower {
		problems = append(problems, fmt.Errorf("unknown read preference %d", c.options.reads))
	}
	if cfg.DialTimeout <= 0 {
		problems = append(problems, fmt.Errorf("the dial timeout %v is not positive", cfg.DialTimeout))
	}
	if cfg.Keepalive <= 0 || cfg.Keepalive > 40*time.Second {
		problems = append(problems, fmt.Errorf("the keepalive %v is outside 0..40s: the broker closes after 45s of silence", cfg.Keepalive))
	}
	if cfg.BackoffMin <= 0 || cfg.BackoffMax < cfg.BackoffMin {
		problems = append(problems, fmt.Errorf("the backoff %v..%v is not a range", cfg.BackoffMin, cfg.BackoffMax))
	}
	return errors.Join(problems...)
}

// Option changes how a Client connects.
type Option func(*config)

// WithToken sets the token for CONNECT. The default is none, which a broker without configured tokens accepts.
func WithToken(token string) Option { return func(c *config) { c.link.Token = []byte(token) } }

// WithTLS has connections speak TLS. The broker's certificate must be valid for the host in its address, of each node of a cluster, or for
// c.ServerName; a nil c is the default configuration, which trusts the machine's certificate authorities. c is not to be changed
// afterwards.
func WithTLS(c *tls.Config) Option {
	if c == nil {
		c = new(tls.Config)
	}
	return func(cfg *config) { cfg.link.TLS = c }
}

// WithLogger sets where errors of handlers, connection losses, retries and refusals are reported. The default is slog.Default; nil discards
// them. Its handler must not block: it is called by the goroutines that read from the broker.
func WithLogger(l *slog.Logger) Option {
	if l == nil {
		l = slog.New(slog.DiscardHandler)
	}
	return func(c *config) { c.link.Logger = l }
}

// WithDialTimeout bounds one attempt to connect and authenticate. The default is 5 s.
func WithDialTimeout(d time.Duration) Option { return func(c *config) { c.link.DialTimeout = d } }

// WithKeepalive sets after how long without a request a PING is sent, at most 40 s: the broker closes a connection after
// 45 s of silence. A broker that has sent nothing for three times as long, and at least 5 s, counts as dead. The default
// is 15 s, and 5 s where Dial was given several nodes.
func WithKeepalive(d time.Duration) Option { return func(c *config) { c.link.Keepalive = d } }

// WithBackoff sets the first and the longest pause between attempts to reconnect, and between retries of what the
// broker asked to retry. The pause doubles each time and has some randomness. The default is 500 ms and 30 s. Of several
// nodes each is tried once before a pause. While a cluster elects its leader the pauses are 200 ms, later up to 1 s, if those
// are not shorter.
func WithBackoff(first, longest time.Duration) Option {
	return func(c *config) { c.link.BackoffMin, c.link.BackoffMax = first, longest }
}

// WithDialer replaces the function that opens TCP connections, for proxies and tests. nil is the default, net.Dialer.
func WithDialer(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return func(c *config) { c.link.Dial = dial }
}

// ProducerOptions are a Producer's settings. The zero value is ready to use.
type ProducerOptions struct {
	// Durability is what every publish asks for; the zero value leaves it to the topic, whose default is quorum.
	Durability protocol.Durability
	// MaxInFlight is how many publishes per partition may be unanswered before Send blocks: at most, and by default,
	// protocol.ProducerWindow. Of all partitions together there may be 32 768.
	MaxInFlight int
	// MaxBufferedBytes bounds the memory of unanswered publishes; Send blocks beyond it. The default is 64 MiB. A single
	// message larger than that is accepted when nothing else is unanswered. While functions given to SendFunc have not returned it is twice as
	// much, and more for each 10, 20, 40 ... ms that others wait for them. On a spread topic it applies to each replica group.
	MaxBufferedBytes int
	// DeliveryTimeout is how long a partition, or the connection, may fail before its unanswered publishes are given up
	// with ErrDeliveryTimeout. The default is 2 minutes.
	DeliveryTimeout time.Duration
	// Route chooses the partition of each message, below partitions; nil takes protocol.Route for a key and turns without
	// one. It is called with the Producer's lock held, in the order of the calls, and must not block. On a spread topic, partitions is
	// Route.KeyPartitions for a message with a key, so that growth moves no key; any partition of the topic may be returned all the same.
	Route func(key []byte, partitions uint16) uint16
	// Plain publishes without producer id and sequence: a retry, after a lost connection or a refusal, may then store a message twice, or
	// behind later ones.
	Plain bool
	// Compression compresses each batch; one that would not shrink is sent uncompressed. It needs feature level 2: below that, publishes
	// fail with protocol.CodeFeatureNotEnabled.
	Compression Compression
	// BatchWindow replaces MaxInFlight while the broker accepts batches. It is at least MaxInFlight, which is the default, and at most
	// 32 768. Raise it to publish small messages faster to a topic with few partitions.
	BatchWindow int
	// Murmur2 routes keys as Kafka's Java client and franz-go do, for topics whose keys are also written by Kafka producers. Route overrides it.
	Murmur2 bool
}

func (o *ProducerOptions) setDefaults() error {
	if o.MaxInFlight == 0 {
		o.MaxInFlight = protocol.ProducerWindow
	}
	if o.MaxBufferedBytes == 0 {
		o.MaxBufferedBytes = 64 << 20
	}
	if o.DeliveryTimeout == 0 {
		o.DeliveryTimeout = 2 * time.Minute
	}
	var problems []error
	if o.Durability > protocol.DurabilityQuorum {
		problems = append(problems, fmt.Errorf("unknown durability %d", o.Durability))
	}
	if o.MaxInFlight < 1 || o.MaxInFlight > protocol.ProducerWindow {
		problems = append(problems, fmt.Errorf("option MaxInFlight %d is outside 1..%d", o.MaxInFlight, protocol.ProducerWindow))
	}
	if o.BatchWindow == 0 {
		o.BatchWindow = o.MaxInFlight
	} else if o.BatchWindow < o.MaxInFlight || o.BatchWindow > maxPublishes {
		problems = append(problems, fmt.Errorf("option BatchWindow %d is outside %d (MaxInFlight)..%d", o.BatchWindow, o.MaxInFlight, maxPublishes))
	}
	if !batch.Codec(o.Compression).Valid() {
		problems = append(problems, fmt.Errorf("unknown compression %d", o.Compression))
	}
	if o.MaxBufferedBytes < 1 {
		problems = append(problems, fmt.Errorf("option MaxBufferedBytes %d is not positive", o.MaxBufferedBytes))
	}
	if o.DeliveryTimeout < 0 {
		problems = append(problems, fmt.Errorf("option DeliveryTimeout %v is negative", o.DeliveryTimeout))
	}
	return errors.Join(problems...)
}

// ConsumerOptions are a Consumer's settings. The zero value is ready to use.
type ConsumerOptions struct {
	// Start is where a new group begins: protocol.StartEarliest (the zero value) or protocol.StartLatest.
	Start protocol.StartPolicy
	// CreditCount and CreditBytes are the window: how many messages, and how many bytes of keys and values, the broker
	// may have sent that the application has not finished. The defaults are 256 and 2 MiB, the most 65 535 and 64 MiB.
	// They bound the consumer's memory. A message larger than CreditBytes raises the window once to 17 MiB. A consumer that dies
	// uses up an attempt of all that it had been sent, begun or not; for their last attempt the broker delivers each alone.
	// Without Pull, a window of 256 or more messages may be exceeded by one batch. A message from a batch counts with its headers and framing.
	CreditCount int
	CreditBytes int
	// SharedCreditCount replaces CreditCount in a shared group, where a message that waits in this consumer is kept from the other members.
	// The default is CreditCount if that is set, and otherwise Concurrency. Raise it for handlers that take less than a round trip, and to
	// hold several messages from Messages or Receive at once. It covers all shares of a spread topic together, and counts
	// handlers that are still running after their delivery has ended. See Consumer.Shared.
	SharedCreditCount int
	// Proxy says that the consumer only passes messages on to workers that fail independently of it, as a gateway does.
	// The broker then does not hold back other messages while it has one on its last attempt.
	Proxy bool
	// Pull asks for messages with PULL requests, one at a time, instead of having the broker send them as long as there is
	// credit. It costs a round trip for each batch, and is for brokers or networks that do not take kindly to pushes.
	Pull bool
	// GroupSettings is a JSON object of settings for a new group, such as {"retry":"rocketmq"}; see package protocol. An
	// existing group must have the same ones, or joining it is refused with protocol.CodeGroupExistsMismatch. Empty sends
	// none, which takes the group as it is.
	GroupSettings []byte
	// Broadcast gives every member of the group every partition, and each a position of its own: it begins where Start says
	// and belongs to this Consumer as long as it is a member, across lost connections and restarts of the broker. A message is
	// not tried again: what a handler returns an error for is given up, and moves to no dead-letter topic. A group is a
	// broadcast group or none for all of its members, or joining it is refused with protocol.CodeGroupExistsMismatch.
	Broadcast bool
	// ContinueWithoutLeader keeps the Consumer reading from the last node when a cluster has lost its majority. That gives up exclusive
	// ownership: a member keeps its partitions, a Consumer that was no member reads them all, and others may do the same. Nothing is
	// recorded meanwhile, so AckSync fails, failed messages are not retried, and everything is delivered again once there is a leader.
	// Ordered, shared, paused and tag-filtered groups wait for the leader anyway. See Consumer.Detached.
	ContinueWithoutLeader bool
	// OnAssign is called when the member has got a partition, before the first message of it is handed out; OnRevoke when it
	// gives one up: after its last message has ended and before another member can have it. lost says that others may have
	// it already: the membership ended, or the messages at hand took longer than the broker waits. Close calls OnRevoke for
	// what the member has. Calls come one at a time, in order, on a goroutine of their own; the broker waits 5 s for the end
	// of an OnRevoke. Running handlers get the group's handover_ms first; see Handler.
	// For a partition that comes again after an interruption OnRevoke is called first, late but before
	// OnAssign. Either may be nil.
	OnAssign func(partition uint16)
	OnRevoke func(partition uint16, lost bool)
	// Concurrency is how many handlers Run may have at work, each on another partition unless the group is shared. The default is 1, the most 1 024.
	Concurrency int
	// ParallelKeys has handlers work on different keys of one partition at the same time: messages are in order per key then,
	// not per partition, and those without key in no order. It excludes CumulativeAcks.
	ParallelKeys bool
	// CumulativeAcks has Run acknowledge what a handler has finished without error together, up to 32 messages of a
	// partition in one ACK. That is for handlers that take microseconds: a crash then has up to 32 finished messages
	// delivered again, not one.
	CumulativeAcks bool
	// Lease is rarely needed: the broker tells the consumer its group's lease, and PROGRESS is sent after a third of
	// it. If Lease is set and shorter, it is used instead. A broker that predates this tells nothing; the consumer then
	// relies on Lease, or renews every second if that is not set.
	Lease time.Duration
	// MaxProcessing is how long the library keeps the lease of a message alive that a handler has begun, or that was taken
	// from Messages. After that it lets it expire, and the broker redelivers the message. What waits for its turn does not
	// expire. The default is 5 minutes.
	//
	// A handler of Run that has still not returned after as long again counts as hung, since the partition waits for it with all
	// that is in it. The Consumer then leaves the group, so that other members take over all that it has, calls OnRevoke, and
	// joins again when its handlers have returned. That is logged. A member of a broadcast group stays, as nobody could take over.
	MaxProcessing time.Duration
}

const (
	maxCreditCount  = 65535
	maxCreditBytes  = 64 << 20
	largestMessage  = 17 << 20 // a value, a dead letter's envelope and a key, rounded up
	maxConcurrency  = 1024
	minLease        = 3 * time.Second // it is renewed every second then
	defaultCredit   = 256
	defaultCreditSz = 2 << 20
)

func (o *ConsumerOptions) setDefaults() error {
	o.SharedCreditCount = cmp.Or(o.SharedCreditCount, o.CreditCount, max(o.Concurrency, 1))
	if o.CreditCount == 0 {
		o.CreditCount = defaultCredit
	}
	if o.CreditBytes == 0 {
		o.CreditBytes = defaultCreditSz
	}
	if o.Concurrency == 0 {
		o.Concurrency = 1
	}
	if o.MaxProcessing == 0 {
		o.MaxProcessing = 5 * time.Minute
	}
	var problems []error
	if o.Start > protocol.StartLatest {
		problems = append(problems, fmt.Errorf("unknown start policy %d", o.Start))
	}
	if o.CreditCount < 1 || o.CreditCount > maxCreditCount {
		problems = append(problems, fmt.Errorf("option CreditCount %d is outside 1..%d", o.CreditCount, maxCreditCount))
	}
	if o.SharedCreditCount != o.CreditCount && (o.SharedCreditCount < 1 || o.SharedCreditCount > maxCreditCount) {
		problems = append(problems, fmt.Errorf("option SharedCreditCount %d is outside 1..%d", o.SharedCreditCount, maxCreditCount))
	}
	if o.CreditBytes < 1 || o.CreditBytes > maxCreditBytes {
		problems = append(problems, fmt.Errorf("option CreditBytes %d is outside 1..%d", o.CreditBytes, maxCreditBytes))
	}
	if o.Concurrency < 1 || o.Concurrency > maxConcurrency {
		problems = append(problems, fmt.Errorf("option Concurrency %d is outside 1..%d", o.Concurrency, maxConcurrency))
	}
	if o.ParallelKeys && o.CumulativeAcks {
		problems = append(problems, errors.New("options ParallelKeys and CumulativeAcks exclude each other"))
	}
	if o.Lease != 0 && o.Lease < minLease {
		problems = append(problems, fmt.Errorf("option Lease %v is shorter than %v: leave it unset to follow the group's lease", o.Lease, minLease))
	}
	if len(o.GroupSettings) > 0xFFFF {
		problems = append(problems, fmt.Errorf("option GroupSettings has %d bytes, the limit is 65535", len(o.GroupSettings)))
	}
	if o.MaxProcessing < 0 {
		problems = append(problems, fmt.Errorf("option MaxProcessing %v is negative", o.MaxProcessing))
	}
	return errors.Join(problems...)
}

// Package config defines the broker's settings. It loads them from a file, the environment and flags, validates them,
// and derives what the other parts need from them.
package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/native"
	"github.com/mortarmq/mortarmq/net/peer"
)

// Config holds every setting, in the unit that ends its key. It does not change after startup.
type Config struct {
	NodeID         int
	Peers          []Peer
	LeaderPriority []int
	Rack           string
	ListenClient   string
	ListenPeer     string
	ListenAdmin    string
	AdminTLS       AutoBool
	AdminAuth      AutoBool
	AdminHosts     []string
	ListenWS       string
	WSOrigins      []string
	DataDir        string

	ListenKafka         string
	KafkaAddr           string
	ListenKafkaExternal string
	KafkaExternalAddr   string
	KafkaAutoCreate     bool
	KafkaFewerReplicas  bool
	KafkaSendfile       AutoBool

	ListenRocketMQ string

	SegmentMaxBytes         int64
	PartitionDefaultCount   int
	DeliveryMaxAttempts     int
	DeliveryLeaseMs         int64
	PollMaxWaitMs           int64
	DedupMaxIDs             int
	CreditInitialCount      int
	MetadataSnapshotRecords int
	// DLQRetentionMs is the retention of dead-letter topics that set none. 0 is forever.
	DLQRetentionMs int64
	MetricsEnabled bool
	LogLevel       string
	LogFormat      string
	SlowCommitMs   int64
	StallTrace     bool

	AuthTokenDigests []string
	AuthFile         string
	PeerSecretFile   string
	HomeTokenFile    string
	PeerTLS          AutoBool
	// TLSCertFile and TLSKeyFile enable TLS for clients. TLSClientCAFile also requires client certificates.
	TLSCertFile     string
	TLSKeyFile      string
	TLSClientCAFile string
	TLSOptional     bool
	// TLSCAFile has the CAs that sign the certificates of other brokers.
	TLSCAFile string
	// TLSForwardCertFile and TLSForwardKeyFile are the client certificate for other brokers, if not TLSCertFile.
	TLSForwardCertFile string
	TLSForwardKeyFile  string

	LeaseHeartbeatMs     int64
	LeaseMs              int64
	QuorumTimeoutMs      int64
	FollowerSoftGapMs    int64
	FollowerSoftGapBytes int64
	FollowerHardGapMs    int64
	FollowerOffloadBytes int64
	StopDelayMs          int64

	Shards     int
	IOBackend  string
	EventLoops int
	Sendfile   bool
	// CPULatencyUs bounds the CPU wake-up latency while the broker is busy, unless it is SystemLatency.
	CPULatencyUs      int64
	JournalFileBytes  int64
	JournalMaxFiles   int
	JournalQueueDepth int
	CommitIntervalUs  int64
	PinShards         bool
	// ScrubBytesPerSecond is the rate at which the files of each device are verified. 0 disables that.
	ScrubBytesPerSecond int64
	MemoryLimitBytes    int64
	MemoryBytes         int64
	TailBytes           int64

	// accessUnknown means that a setting which controls access to the client port could not be parsed.
	accessUnknown bool
	// memoryBytesUnset means that MemoryBytes is only the most that the memory limit may give a shard.
	memoryBytesUnset bool
	// dlqRetentionUnset means that DLQRetentionMs is the default.
	dlqRetentionUnset bool
}

// Peer is an element of peers.
type Peer struct {
	NodeID     int    `json:"node_id"`
	Addr       string `json:"addr"`
	ClientAddr string `json:"client_addr"`
	KafkaAddr  string `json:"kafka_addr,omitempty"`

	KafkaExternalAddr string `json:"kafka_external_addr,omitempty"`
}

// peerKeys are the JSON keys of a Peer.
var peerKeys = []string{"node_id", "addr", "client_addr", "kafka_addr", "kafka_external_addr"}

// Off is the address that disables a listener.
const Off = "off"

// Default returns the default configuration.
func Default() Config {
	e := engine.DefaultOptions("./data")
	return Config{
		ListenClient:            "0.0.0.0:7188",
		ListenPeer:              "0.0.0.0:7189",
		ListenAdmin:             "127.0.0.1:7190",
		AdminTLS:                Auto,
		AdminAuth:               Auto,
		PeerTLS:                 Auto,
		ListenWS:                Off,
		ListenKafka:             Off,
		ListenKafkaExternal:     Off,
		ListenRocketMQ:          Off,
		WSOrigins:               []string{"http://localhost", "http://127.0.0.1", "http://[::1]"},
		DataDir:                 e.DataDir,
		SegmentMaxBytes:         e.SegmentMaxBytes,
		PartitionDefaultCount:   e.PartitionDefaultCount,
		DeliveryMaxAttempts:     e.DeliveryMaxAttempts,
		DeliveryLeaseMs:         e.DeliveryLease.Milliseconds(),
		PollMaxWaitMs:           e.PollMaxWait.Milliseconds(),
		DedupMaxIDs:             e.DedupMaxIDs,
		CreditInitialCount:      e.CreditInitialCount,
		MetadataSnapshotRecords: e.MetadataSnapshotRecords,
		DLQRetentionMs:          e.DLQRetention.Milliseconds(),
		MetricsEnabled:          true,
		LogLevel:                "info",
		LogFormat:               "text",
		SlowCommitMs:            100,
		LeaseHeartbeatMs:        replica.DefaultHeartbeat.Milliseconds(),
		LeaseMs:                 replica.DefaultLease.Milliseconds(),
		QuorumTimeoutMs:         replica.DefaultQuorumTimeout.Milliseconds(),
		FollowerSoftGapMs:       replica.DefaultSoftGap.Milliseconds(),
		FollowerSoftGapBytes:    replica.DefaultSoftGapBytes,
		FollowerHardGapMs:       replica.DefaultHardGap.Milliseconds(),
		FollowerOffloadBytes:    cluster.DefaultOffloadBytes,
		IOBackend:               e.IOBackend,
		EventLoops:              thisHost.eventLoops(false),
		KafkaSendfile:           Auto,
		Sendfile:                true,
		CPULatencyUs:            SystemLatency,
		JournalFileBytes:        e.JournalFileBytes,
		JournalMaxFiles:         e.JournalMaxFiles,
		JournalQueueDepth:       max(e.JournalQueueDepth, 1),
		ScrubBytesPerSecond:     e.ScrubBytes,
		MemoryBytes:             e.MemoryBytes,
	}
}

// Validate reports every problem of the configuration at once.
func (c *Config) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(c.NodeID >= 0 && c.NodeID <= 65535, "node_id is %d: use 0 to 65535", c.NodeID)
	for _, l := range []struct{ key, addr, examples string }{
		{"listen_client", c.ListenClient, loopbackClient},
		{"listen_peer", c.ListenPeer, "127.0.0.1:7189"},
		{"listen_admin", c.ListenAdmin, "127.0.0.1:7190, or off"},
		{"listen_ws", c.ListenWS, "127.0.0.1:7192, or auto or off"},
	} {
		if l.addr == Off && (l.key == "listen_admin" || l.key == "listen_ws") {
			continue
		}
		if l.addr == Auto && l.key == "listen_ws" {
			continue
		}
		if err := checkAddr(l.addr); err != nil {
			errs = append(errs, fmt.Errorf("%s is %q: %w", l.key, l.addr, withExamples(err, l.examples)))
		}
	}
	check(!clash(c.ListenClient, c.ListenAdmin), "listen_client is %q and listen_admin %q: use two ports",
		c.ListenClient, c.ListenAdmin)
	check(!clash(c.ListenClient, c.ListenWS), "listen_client is %q and listen_ws %q: use two ports",
		c.ListenClient, c.ListenWS)
	check(!clash(c.ListenAdmin, c.ListenWS), "listen_admin is %q and listen_ws %q: use two ports",
		c.ListenAdmin, c.ListenWS)
	errs = append(errs, c.adminProblems()...)
	for i, origin := range c.WSOrigins {
		if err := native.CheckOrigin(origin); err != nil {
			errs = append(errs, fmt.Errorf("ws_origins[%d]: %w", i, err))
		}
	}
	_, err := ParseLevel(c.LogLevel)
	check(err == nil, "log_level is %q: use debug, info, warn or error", c.LogLevel)
	_, err = logqueue.ParseFormat(c.LogFormat)
	check(err == nil, "log_format is %q: use text or json", c.LogFormat)
	check(c.DeliveryMaxAttempts <= 65535, "delivery_max_attempts is %d: use at most 65535", c.DeliveryMaxAttempts)
	check(c.DeliveryLeaseMs <= maxLeaseMs, "delivery_lease_ms is %d: use at most %d (a week)",
		c.DeliveryLeaseMs, maxLeaseMs)
	check(c.PollMaxWaitMs <= 65535, "poll_max_wait_ms is %d: use at most 65535", c.PollMaxWaitMs)
	check(c.SlowCommitMs >= 0 && c.SlowCommitMs <= time.Hour.Milliseconds(),
		"slow_commit_ms is %d: use 1 to 3600000 (an hour), or 0 to report no slow commits", c.SlowCommitMs)
	check(c.EventLoops >= 1 && c.EventLoops <= 256, "event_loops is %d: use 1 to 256", c.EventLoops)
	check(c.CPULatencyUs >= SystemLatency && c.CPULatencyUs <= maxLatencyUs,
		"cpu_latency_us is %d: use 0 to %d, or -1 to leave it to the system", c.CPULatencyUs, maxLatencyUs)
	if _, err := c.Digests(); err != nil {
		errs = append(errs, err)
	}
	if _, err := c.AccessRules(); err != nil {
		errs = append(errs, err)
	}
	if _, err := c.TLSConfig(nil); err != nil {
		errs = append(errs, err)
	}
	for _, l := range []struct{ key, addr string }{{"listen_client", c.ListenClient}, {"listen_ws", c.ListenWS}} {
		check(c.accessUnknown || c.HasTokens() || c.RequiresClientCerts() || peer.Loopback(l.addr) ||
			checkAddr(l.addr) != nil,
			"%s is %q, which others can reach, and auth_token_digests is empty, so anybody could use the broker: "+
				"add a digest (mortarmq hash-token prints it), set auth_file, "+
				"require client certificates (tls_client_ca_file, without tls_optional), or listen on 127.0.0.1",
			l.key, l.addr)
	}
	errs = append(errs, c.checkCluster()...)
	errs = append(errs, c.checkKafka()...)
	errs = append(errs, c.checkRack()...)
	errs = append(errs, c.checkRocketMQ()...)
	errs = append(errs, c.checkMemoryLimit())
	options := c.EngineOptions(nil)
	if err := options.Validate(); err != nil {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

const (
	maxLeaseMs   = 7 * 24 * 3600 * 1000
	maxLatencyUs = 1_000_000
)

// Digests decodes auth_token_digests.
func (c *Config) Digests() ([][sha256.Size]byte, error) {
	var list [][sha256.Size]byte
	var errs []error
	for i, text := range c.AuthTokenDigests {
		text = strings.TrimSpace(text)
		var d [sha256.Size]byte
		n, err := hex.Decode(d[:], []byte(text[:min(len(text), 2*len(d))]))
		if err != nil || n != len(d) || len(text) != 2*len(d) {
			// Do not echo the text: it may be a token that was put there by mistake.
			errs = append(errs, fmt.Errorf(
				"auth_token_digests[%d] is not a SHA-256 in hex (64 digits): mortarmq hash-token prints it", i))
			continue
		}
		list = append(list, d)
	}
	return list, errors.Join(errs...)
}

// EngineOptions returns the engine's part of the configuration.
func (c *Config) EngineOptions(log *slog.Logger) engine.Options {
	o := engine.DefaultOptions(c.DataDir)
	o.Shards = c.Shards
	o.SegmentMaxBytes = c.SegmentMaxBytes
	o.JournalFileBytes = c.JournalFileBytes
	o.JournalMaxFiles = c.JournalMaxFiles
	o.JournalQueueDepth = c.JournalQueueDepth
	// The limits prevent an overflow.
	o.CommitInterval = time.Duration(min(max(c.CommitIntervalUs, math.MinInt32), math.MaxInt32)) * time.Microsecond
	o.PinShards = c.PinShards
	o.ScrubBytes = c.ScrubBytesPerSecond
	o.MemoryBytes = c.MemoryBytes
	if c.memoryBytesUnset {
		o.MemoryBytes = c.MemoryPlan().ShardBytes
	}
	o.TinyRuns, o.TinyTimers = tinyLimits()
	o.TailBytes = cmp.Or(c.TailBytes, thisHost.tailBytes(c, o.MemoryBytes))
	o.MaxOpenFiles = segmentShare(FileLimit())
	o.PartitionDefaultCount = c.PartitionDefaultCount
	o.DeliveryMaxAttempts = c.DeliveryMaxAttempts
	o.DeliveryLease = time.Duration(min(c.DeliveryLeaseMs, maxLeaseMs)) * time.Millisecond
	o.DedupMaxIDs = c.DedupMaxIDs
	o.PollMaxWait = time.Duration(min(c.PollMaxWaitMs, maxLeaseMs)) * time.Millisecond
	o.CreditInitialCount = c.CreditInitialCount
	o.MetadataSnapshotRecords = c.MetadataSnapshotRecords
	o.DLQRetention = time.Duration(min(c.DLQRetentionMs, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	o.IOBackend = keyword(c.IOBackend)
	o.Logger = log
	return o
}

var errNotHostPort = errors.New("use host:port")

// withExamples adds a setting's own examples to errNotHostPort. It returns other errors unchanged.
func withExamples(err error, examples string) error {
	if errors.Is(err, errNotHostPort) {
		return fmt.Errorf("%w, such as %s", err, examples)
	}
	return err
}

func checkAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return errNotHostPort
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("the port %q is not a number from 0 to 65535", port)
	}
	return nil
}

// clash reports whether two listen addresses conflict. Names are not resolved.
func clash(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	everywhere := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	return errA == nil && errB == nil && portA == portB && portA != "0" &&
		(hostA == hostB || everywhere(hostA) || everywhere(hostB))
}

// ParseLevel reads the value of log_level.
func ParseLevel(text string) (slog.Level, error) {
	switch keyword(text) {
	case "debug":
		return slog.LevelDebug, nil
	case "info":
		return slog.LevelInfo, nil
	case "warn", "warning":
		return slog.LevelWarn, nil
	case "error":
		return slog.LevelError, nil
	default:
		return 0, fmt.Errorf("unknown level %q", text)
	}
}

// SystemLatency is the cpu_latency_us that leaves the system's setting alone.
const SystemLatency = -1

// adminProblems checks the settings of the admin port.
func (c *Config) adminProblems() (problems []error) {
	if c.AdminTLS == True && c.TLSCertFile == "" {
		problems = append(problems, errors.New("admin_tls needs tls_cert_file and tls_key_file"))
	}
	for _, host := range c.AdminHosts {
		if host == "" || strings.ContainsAny(host, ":/* ") {
			problems = append(problems,
				fmt.Errorf("admin_hosts has %q: give DNS names without scheme, port or wildcard", host))
		}
	}
	return problems
}

// HasTokens reports whether clients need a token.
func (c *Config) HasTokens() bool { return len(c.AuthTokenDigests) > 0 || c.AuthFile != "" }

// AccessRules loads auth_file; it returns nil if there is none.
func (c *Config) AccessRules() (*access.Rules, error) {
	if c.AuthFile == "" {
		return nil, nil
	}
	if info, err := os.Stat(c.AuthFile); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("auth_file: %s is not a regular file, so it could not be reloaded", c.AuthFile)
	}
	rules, err := access.Load(c.AuthFile)
	if err != nil {
		return nil, fmt.Errorf("auth_file: %w", err)
	}
	for _, issuer := range rules.Issuers {
		if err := issuer.CheckFiles(); err != nil {
			return nil, fmt.Errorf("auth_file: %s: issuer %q: %w", c.AuthFile, issuer.Name, err)
		}
	}
	return rules, nil
}

package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/net/client"
	"github.com/mortarmq/mortarmq/net/peer"
)

// Config holds every key of the configuration, in the units that the keys' names end with. It does not change after
// the start.
type Config struct {
	NodeID         int
	Peers          []Peer
	LeaderPriority []int
	ListenClient   string
	ListenPeer     string
	ListenAdmin    string
	AdminTLS       bool
	AdminAuth      bool
	AdminHosts     []string
	ListenWS       string
	WSOrigins      []string
	DataDir        string

	ListenKafka     string
	KafkaAddr       string
	KafkaAutoCreate bool

	SegmentMaxBytes         int64
	PartitionDefaultCount   int
	DeliveryMaxAttempts     int
	DeliveryLeaseMs         int64
	PollMaxWaitMs           int64
	CreditInitialCount      int
	MetadataSnapshotRecords int
	// DLQRetentionMs is for how long dead-letter topics keep their messages that have no retention of their own; 0: for good.
	DLQRetentionMs int64
	MetricsEnabled bool
	LogLevel       string

	AuthTokenDigests []string
	AuthFile         string
	PeerSecretFile   string
	PeerTLS          bool
	// TLSCertFile and TLSKeyFile make the client port speak TLS. TLSClientCAFile has clients show a certificate, too.
	TLSCertFile     string
	TLSKeyFile      string
	TLSClientCAFile string
	TLSOptional     bool

	LeaseHeartbeatMs     int64
	LeaseMs              int64
	QuorumTimeoutMs      int64
	FollowerSoftGapMs    int64
	FollowerSoftGapBytes int64
	FollowerHardGapMs    int64
	FollowerOffloadBytes int64

	Shards     int
	IOBackend  string
	EventLoops int
	Sendfile   bool
	// CPULatencyUs is how long an idle processor may take to wake while the broker is busy; -1: as the system has it.
	CPULatencyUs      int64
	JournalFileBytes  int64
	JournalMaxFiles   int
	JournalQueueDepth int
	CommitIntervalUs  int64
	PinShards         bool
	// ScrubBytesPerSecond is how fast each shard reads its full segments in the background; 0: not at all.
	ScrubBytesPerSecond int64
	MemoryBytes         int64
	TailBytes           int64

	// accessUnknown: what the file says about who may reach the client port was not understood.
	accessUnknown bool
}

// Peer is an element of peers.
type Peer struct {
	NodeID     int    `json:"node_id"`
	Addr       string `json:"addr"`
	ClientAddr string `json:"client_addr"`
	KafkaAddr  string `json:"kafka_addr,omitempty"`
}

// peerKeys are those of a Peer in a file.
var peerKeys = []string{"node_id", "addr", "client_addr", "kafka_addr"}

// off switches a listener off.
const off = "off"

// Default returns the defaults of the specification.
func Default() Config {
	e := engine.DefaultOptions("./data")
	return Config{
		ListenClient:            "0.0.0.0:7188",
		ListenPeer:              "0.0.0.0:7189",
		ListenAdmin:             "127.0.0.1:7190",
		ListenWS:                off,
		ListenKafka:             off,
		WSOrigins:               []string{"http://localhost", "http://127.0.0.1", "http://[::1]"},
		DataDir:                 e.DataDir,
		SegmentMaxBytes:         e.SegmentMaxBytes,
		PartitionDefaultCount:   e.PartitionDefaultCount,
		DeliveryMaxAttempts:     e.DeliveryMaxAttempts,
		DeliveryLeaseMs:         e.DeliveryLease.Milliseconds(),
		PollMaxWaitMs:           e.PollMaxWait.Milliseconds(),
		CreditInitialCount:      e.CreditInitialCount,
		MetadataSnapshotRecords: e.MetadataSnapshotRecords,
		DLQRetentionMs:          e.DLQRetention.Milliseconds(),
		MetricsEnabled:          true,
		LogLevel:                "info",
		LeaseHeartbeatMs:        replica.DefaultHeartbeat.Milliseconds(),
		LeaseMs:                 replica.DefaultLease.Milliseconds(),
		QuorumTimeoutMs:         replica.DefaultQuorumTimeout.Milliseconds(),
		FollowerSoftGapMs:       replica.DefaultSoftGap.Milliseconds(),
		FollowerSoftGapBytes:    replica.DefaultSoftGapBytes,
		FollowerHardGapMs:       replica.DefaultHardGap.Milliseconds(),
		FollowerOffloadBytes:    engine.DefaultOffloadBytes,
		IOBackend:               e.IOBackend,
		EventLoops:              thisHost.eventLoops(),
		Sendfile:                true,
		CPULatencyUs:            systemLatency,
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
	for _, l := range []struct{ key, addr string }{
		{"listen_client", c.ListenClient}, {"listen_peer", c.ListenPeer}, {"listen_admin", c.ListenAdmin}, {"listen_ws", c.ListenWS},
	} {
		if l.addr == off && (l.key == "listen_admin" || l.key == "listen_ws") {
			continue
		}
		if err := checkAddr(l.addr); err != nil {
			errs = append(errs, fmt.Errorf("%s is %q: %w", l.key, l.addr, err))
		}
	}
	check(!clash(c.ListenClient, c.ListenAdmin), "listen_client is %q and listen_admin %q: use two ports", c.ListenClient, c.ListenAdmin)
	check(!clash(c.ListenClient, c.ListenWS), "listen_client is %q and listen_ws %q: use two ports", c.ListenClient, c.ListenWS)
	check(!clash(c.ListenAdmin, c.ListenWS), "listen_admin is %q and listen_ws %q: use two ports", c.ListenAdmin, c.ListenWS)
	errs = append(errs, c.adminProblems()...)
	for i, origin := range c.WSOrigins {
		if err := client.CheckOrigin(origin); err != nil {
			errs = append(errs, fmt.Errorf("ws_origins[%d]: %w", i, err))
		}
	}
	_, err := parseLevel(c.LogLevel)
	check(err == nil, "log_level is %q: use debug, info, warn or error", c.LogLevel)
	check(c.DeliveryMaxAttempts <= 65535, "delivery_max_attempts is %d: use at most 65535", c.DeliveryMaxAttempts)
	check(c.DeliveryLeaseMs <= maxLeaseMs, "delivery_lease_ms is %d: use at most %d (a week)", c.DeliveryLeaseMs, maxLeaseMs)
	check(c.PollMaxWaitMs <= 65535, "poll_max_wait_ms is %d: use at most 65535", c.PollMaxWaitMs)
	check(c.EventLoops >= 1 && c.EventLoops <= 256, "event_loops is %d: use 1 to 256", c.EventLoops)
	check(c.CPULatencyUs >= systemLatency && c.CPULatencyUs <= maxLatencyUs, "cpu_latency_us is %d: use 0 to %d, or -1 to leave it to the system", c.CPULatencyUs, maxLatencyUs)
	if _, err := c.digests(); err != nil {
		errs = append(errs, err)
	}
	if _, err := c.accessRules(); err != nil {
		errs = append(errs, err)
	}
	if _, err := c.tlsConfig(nil); err != nil {
		errs = append(errs, err)
	}
	for _, l := range []struct{ key, addr string }{{"listen_client", c.ListenClient}, {"listen_ws", c.ListenWS}} {
		check(c.accessUnknown || c.hasTokens() || c.knowsClients() || isLoopback(l.addr) || checkAddr(l.addr) != nil,
			"%s is %q, which others can reach, and auth_token_digests is empty, so anybody could use the broker: "+
				"add a digest (mortarmq hash-token prints it), set auth_file, require client certificates (tls_client_ca_file, without tls_optional), or listen on 127.0.0.1", l.key, l.addr)
	}
	errs = append(errs, c.checkCluster()...)
	errs = append(errs, c.checkKafka()...)
	options := c.engineOptions(nil)
	if err := options.Validate(); err != nil {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

const (
	maxLeaseMs   = 7 * 24 * 3600 * 1000
	maxLatencyUs = 1_000_000
)

// digests decodes auth_token_digests.
func (c *Config) digests() ([][sha256.Size]byte, error) {
	var list [][sha256.Size]byte
	var errs []error
	for i, text := range c.AuthTokenDigests {
		text = strings.TrimSpace(text)
		var d [sha256.Size]byte
		if n, err := hex.Decode(d[:], []byte(text[:min(len(text), 2*len(d))])); err != nil || n != len(d) || len(text) != 2*len(d) {
			// The text may be a token that was put there by mistake, so it is not repeated.
			errs = append(errs, fmt.Errorf("auth_token_digests[%d] is not a SHA-256 in hex (64 digits): mortarmq hash-token prints it", i))
			continue
		}
		list = append(list, d)
	}
	return list, errors.Join(errs...)
}

// engineOptions is the engine's part.
func (c *Config) engineOptions(log *slog.Logger) engine.Options {
	o := engine.DefaultOptions(c.DataDir)
	o.Shards = c.Shards
	o.SegmentMaxBytes = c.SegmentMaxBytes
	o.JournalFileBytes = c.JournalFileBytes
	o.JournalMaxFiles = c.JournalMaxFiles
	o.JournalQueueDepth = c.JournalQueueDepth
	o.CommitInterval = time.Duration(min(max(c.CommitIntervalUs, math.MinInt32), math.MaxInt32)) * time.Microsecond // no overflow
	o.PinShards = c.PinShards
	o.ScrubBytes = c.ScrubBytesPerSecond
	o.MemoryBytes = c.MemoryBytes
	o.TailBytes = cmp.Or(c.TailBytes, thisHost.tailBytes(c))
	o.MaxOpenFiles = segmentShare(fileLimit())
	o.PartitionDefaultCount = c.PartitionDefaultCount
	o.DeliveryMaxAttempts = c.DeliveryMaxAttempts
	o.DeliveryLease = time.Duration(min(c.DeliveryLeaseMs, maxLeaseMs)) * time.Millisecond
	o.PollMaxWait = time.Duration(min(c.PollMaxWaitMs, maxLeaseMs)) * time.Millisecond
	o.CreditInitialCount = c.CreditInitialCount
	o.MetadataSnapshotRecords = c.MetadataSnapshotRecords
	o.DLQRetention = time.Duration(min(c.DLQRetentionMs, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	o.IOBackend = keyword(c.IOBackend)
	o.Logger = log
	return o
}

func checkAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return errors.New("use host:port, such as 127.0.0.1:7188")
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
		return fmt.Errorf("the port %q is not a number from 0 to 65535", port)
	}
	return nil
}

// clash reports whether nobody can listen on both addresses. Names are not resolved.
func clash(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	everywhere := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	return errA == nil && errB == nil && portA == portB && portA != "0" && (hostA == hostB || everywhere(hostA) || everywhere(hostB))
}

// isLoopback reports whether only this machine can reach addr. Names other than localhost are not resolved.
func isLoopback(addr string) bool { return peer.Loopback(addr) }

func parseLevel(text string) (slog.Level, error) {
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

// nearest returns the candidate that is most like word, "" if none is much like it.
func nearest(word string, candidates []string) string {
	best, bestDistance := "", max(2, len(word)/2)+1
	for _, c := range candidates {
		if d := distance(strings.ToLower(word), c); d < bestDistance {
			best, bestDistance = c, d
		}
	}
	return best
}

// meant returns the key or flag that somebody probably had in mind who wrote word: one that begins with it, or is nearly the same.
func meant(word string, candidates []string) string {
	if i := slices.IndexFunc(candidates, func(c string) bool { return strings.HasPrefix(c, strings.ToLower(word)) }); len(word) > 3 && i >= 0 {
		return candidates[i]
	}
	return nearest(word, candidates)
}

// distance is Levenshtein's: the number of bytes to insert, delete or replace.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			diagonal, row[j+1] = row[j+1], min(row[j+1]+1, row[j]+1, diagonal+cost)
		}
	}
	return row[len(b)]
}

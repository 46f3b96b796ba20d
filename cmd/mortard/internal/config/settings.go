package config

import (
	"reflect"
	"strings"
)

// setting is one configuration key, whose suffix names its unit. It is also a flag and a MORTAR_ variable.
type setting struct {
	key    string
	values string            // what is accepted; a test checks numeric ranges against Config.Validate
	field  func(*Config) any // pointer to the field
	help   string
}

// settings lists every key. It is the source of --help and of docs/reference/config.md.
var settings = []setting{
	{"node_id", "0 to 65535", func(c *Config) any { return &c.NodeID },
		"this node's id in peers and in reports; at most 65534 in a cluster"},
	{"peers", "3 objects with node_id, addr, client_addr and, with listen_kafka, kafka_addr",
		func(c *Config) any { return &c.Peers },
		"all nodes of the cluster, including this one; empty for a standalone broker"},
	{"leader_priority", "node ids", func(c *Config) any { return &c.LeaderPriority },
		"preferred leaders first; they start elections sooner. Other nodes follow in the order of peers"},
	{"rack", "up to 255 bytes", func(c *Config) any { return &c.Rack },
		"this node's zone; Kafka consumers with the same client.rack read from it, even if it is a follower"},
	{"listen_client", "host:port", func(c *Config) any { return &c.ListenClient },
		"address for clients; one that is not loopback requires tokens or client certificates"},
	{"listen_peer", "host:port", func(c *Config) any { return &c.ListenPeer },
		"address for the other nodes; unused by a standalone broker"},
	{"data_dir", "path", func(c *Config) any { return &c.DataDir },
		"directory for all stored data"},
	{"segment_max_bytes", "64KiB to 4079MiB", func(c *Config) any { return &c.SegmentMaxBytes },
		"size at which a partition starts a new segment file"},
	{"partition_default_count", "1 to 65534", func(c *Config) any { return &c.PartitionDefaultCount },
		"partitions of a topic that is created without a count"},
	{"delivery_max_attempts", "1 to 65535", func(c *Config) any { return &c.DeliveryMaxAttempts },
		"failed deliveries before a message is dead-lettered, unless the group sets a maximum; " +
			"groups with the rocketmq retry schedule default to 17, ordered groups to no limit"},
	{"delivery_lease_ms", "1ms to 7d", func(c *Config) any { return &c.DeliveryLeaseMs },
		"time to acknowledge a message before it is redelivered"},
	{"dedup_max_ids", "65536 to 8388608", func(c *Config) any { return &c.DedupMaxIDs },
		"message ids that each shard holds for publishing once; a million take about 250 MiB of memory"},
	{"poll_max_wait_ms", "1ms to 65535ms", func(c *Config) any { return &c.PollMaxWaitMs },
		"maximum time that a PULL waits for messages"},
	{"credit_initial_count", "1 to 65535", func(c *Config) any { return &c.CreditInitialCount },
		"unacknowledged messages allowed to a consumer that sets no credit; the byte credit is 8 KiB per message"},
	{"metadata_snapshot_records", "at least 1", func(c *Config) any { return &c.MetadataSnapshotRecords },
		"metadata changes between snapshots"},
	{"metrics_enabled", "true or false", func(c *Config) any { return &c.MetricsEnabled },
		"serve /metrics on the admin port"},
	{"log_level", "debug, info, warn or error", func(c *Config) any { return &c.LogLevel },
		"lowest level that is logged to standard error"},
	{"log_format", "text or json", func(c *Config) any { return &c.LogFormat },
		"format of the log: a line of key=value pairs or a JSON object for each record"},
	{"slow_commit_ms", "0 to 1h", func(c *Config) any { return &c.SlowCommitMs },
		"time above which a publish or a journal flush is logged and counted as slow; 0 disables that"},
	{"stall_trace", "true or false", func(c *Config) any { return &c.StallTrace },
		"trace the broker continuously, which costs CPU time, and keep the seconds before the latest slow commit " +
			"for /debug/stall-trace"},
	{"listen_ws", "host:port, auto or off", func(c *Config) any { return &c.ListenWS },
		"address for WebSocket clients; auto uses 127.0.0.1:7192 if that port is free"},
	{"listen_kafka", "host:port, auto or off", func(c *Config) any { return &c.ListenKafka },
		"address for Kafka clients, with the TLS and tokens of listen_client; " +
			"auto uses 127.0.0.1:9092 if that port is free"},
	{"kafka_addr", "host:port", func(c *Config) any { return &c.KafkaAddr },
		"address that a standalone broker advertises to Kafka clients; " +
			"by default the one that the client connected to. A cluster has it in peers"},
	{"listen_kafka_external", "host:port or off", func(c *Config) any { return &c.ListenKafkaExternal },
		"second address for Kafka clients on another network, who are told kafka_external_addr; " +
			"it has the TLS, logins and limits of listen_kafka"},
	{"kafka_external_addr", "host:port", func(c *Config) any { return &c.KafkaExternalAddr },
		"kafka_addr for the clients of listen_kafka_external. A cluster has it in each element of peers"},
	{"kafka_allow_fewer_replicas", "true or false", func(c *Config) any { return &c.KafkaFewerReplicas },
		"let Kafka clients create topics with a replication factor above the number of nodes; for development"},
	{"kafka_auto_create", "true or false", func(c *Config) any { return &c.KafkaAutoCreate },
		"create a topic when a Kafka client asks for it and allows that"},
	{"kafka_sendfile", "auto, true or false", func(c *Config) any { return &c.KafkaSendfile },
		"send cached backlogs to Kafka consumers straight from their files, except over TLS; " +
			"auto verifies them for each fetch; " +
			"true is safe only if every consumer verifies CRCs, which librdkafka and kafka-go do not by default"},
	{"listen_rocketmq", "host:port, auto or off", func(c *Config) any { return &c.ListenRocketMQ },
		"address for RocketMQ 5 gRPC clients, with the TLS and tokens of listen_client; " +
			"auto uses 127.0.0.1:8081 if that port is free"},
	{"listen_admin", "host:port or off", func(c *Config) any { return &c.ListenAdmin },
		"address for health checks, metrics, profiles, the HTTP API and the web console"},
	{"admin_tls", "auto, true or false", func(c *Config) any { return &c.AdminTLS },
		"require HTTPS on the admin port, except for health probes; " +
			"auto follows tls_cert_file and tls_optional, unless listen_admin is loopback"},
	{"admin_auth", "auto, true or false", func(c *Config) any { return &c.AdminAuth },
		"require a token for statistics, metrics and profiles too, as the HTTP API always does; " +
			"health probes stay open. With auto, that is so if clients must log in"},
	{"admin_hosts", "DNS names", func(c *Config) any { return &c.AdminHosts },
		"more names that requests without a token may use, besides IP addresses, localhost, the machine's name " +
			"and the names in this node's addresses and certificate"},
	{"ws_origins", "scheme://host[:port] or *", func(c *Config) any { return &c.WSOrigins },
		"browser origins that may open a WebSocket; the defaults match any port, " +
			"and an empty list refuses every client"},
	{"auth_token_digests", "SHA-256 in hex", func(c *Config) any { return &c.AuthTokenDigests },
		"digests of client tokens with full rights (see mortarmq hash-token); without these or auth_file, " +
			"any token is accepted"},
	{"auth_file", "path", func(c *Config) any { return &c.AuthFile },
		"JSON file of users with their tokens, grants and quotas; reloaded when it changes (see mortarmq auth check)"},
	{"peer_secret_file", "path", func(c *Config) any { return &c.PeerSecretFile },
		"file with the nodes' shared secret of 16 to 4096 bytes; required unless all peer addresses are loopback"},
	{"peer_tls", "auto, true or false", func(c *Config) any { return &c.PeerTLS },
		"encrypt connections between nodes; auto does so if tls_cert_file is set, and true needs no certificate"},
	{"home_token_file", "path", func(c *Config) any { return &c.HomeTokenFile },
		"file with the token by which the replica groups of one Kafka cluster log in to each other; " +
			"whoever has it can speak for any user"},
	{"tls_cert_file", "path", func(c *Config) any { return &c.TLSCertFile },
		"PEM certificate chain; enables TLS on the client, WebSocket, Kafka and RocketMQ ports"},
	{"tls_key_file", "path", func(c *Config) any { return &c.TLSKeyFile },
		"PEM private key of the certificate"},
	{"tls_client_ca_file", "path", func(c *Config) any { return &c.TLSClientCAFile },
		"PEM CA certificates; clients must present a certificate signed by one of them"},
	{"tls_ca_file", "path", func(c *Config) any { return &c.TLSCAFile },
		"PEM CA certificates that verify the other nodes when this one forwards a request to them; " +
			"the system's CAs and the chain in tls_cert_file are trusted too"},
	{"tls_forward_cert_file", "path", func(c *Config) any { return &c.TLSForwardCertFile },
		"PEM client certificate with which this node forwards requests, " +
			"if the other nodes' tls_client_ca_file does not accept the one in tls_cert_file"},
	{"tls_forward_key_file", "path", func(c *Config) any { return &c.TLSForwardKeyFile },
		"PEM private key of tls_forward_cert_file"},
	{"tls_optional", "true or false", func(c *Config) any { return &c.TLSOptional },
		"also accept clients that do not use TLS"},
	{"lease_heartbeat_ms", "at least 10ms", func(c *Config) any { return &c.LeaseHeartbeatMs },
		"interval between renewals of the leader's lease; at most a quarter of lease_ms, " +
			"which is also the default if lease_ms is below 400"},
	{"lease_ms", "four heartbeats to 1h", func(c *Config) any { return &c.LeaseMs },
		"time without a lease renewal before another node may lead, and so roughly the failover time; " +
			"change it in a rolling restart"},
	{"quorum_timeout_ms", "1ms to 1h", func(c *Config) any { return &c.QuorumTimeoutMs },
		"how long a publish waits for a quorum before the cluster becomes read-only (0x6002)"},
	{"follower_soft_gap_ms", "1ms to 1h", func(c *Config) any { return &c.FollowerSoftGapMs },
		"follower lag, in time, above which the leader warns"},
	{"follower_soft_gap_bytes", "at least 1", func(c *Config) any { return &c.FollowerSoftGapBytes },
		"follower lag, in bytes, above which the leader warns"},
	{"follower_hard_gap_ms", "1ms to 1h", func(c *Config) any { return &c.FollowerHardGapMs },
		"how long all followers may be unreachable before writes fail with 0x6003 instead of 0x6002"},
	{"follower_offload_bytes", "0 or more", func(c *Config) any { return &c.FollowerOffloadBytes },
		"bytes per second, committed or read from disk in one shard, " +
			"above which the leader moves backlog consumers to a follower; 0 never moves them"},
	{"stop_delay_ms", "0 to 1h", func(c *Config) any { return &c.StopDelayMs },
		"how long a stopping cluster node stays after its handover, unready, and refers Kafka clients to the leader"},
	{"dlq_retention_ms", "1s to 36500d, or 0", func(c *Config) any { return &c.DLQRetentionMs },
		"retention of dead-letter topics that set none; 0 keeps their messages forever"},
	{"shards", "0 to 64", func(c *Config) any { return &c.Shards },
		"number of journals, which only mortarmq restore --shards can raise later; 0 keeps the existing number, " +
			"and gives a new standalone broker one for the data directory and one for each shard-N directory in it. " +
			"Without those it gets one for every eight cores, at most four, as far as memory, " +
			"disk and descriptors allow. A new cluster takes that default from its lowest node id, " +
			"unless nodes set a number, on which they must agree"},
	{"io_backend", "auto, uring or pread", func(c *Config) any { return &c.IOBackend },
		"disk I/O interface; auto falls back to pread where io_uring is unavailable, while uring refuses to start"},
	{"event_loops", "1 to 256", func(c *Config) any { return &c.EventLoops },
		"event loops of the client port; by default one for every three cores, at most 16, " +
			"or with TLS one for every two, at most 24"},
	{"sendfile", "true or false", func(c *Config) any { return &c.Sendfile },
		"send cached backlogs to groups and readers straight from their files; not used with TLS or WebSocket"},
	{"cpu_latency_us", "-1 to 1s", func(c *Config) any { return &c.CPULatencyUs },
		"maximum CPU wake-up latency while the broker is busy; 0 keeps CPUs from sleeping, " +
			"-1 keeps the system's setting"},
	{"journal_file_bytes", "2MiB to 1GiB, in multiples of 4KiB", func(c *Config) any { return &c.JournalFileBytes },
		"size of a new journal file; a larger message waits for a file of its own"},
	{"journal_max_files", "2 to 1024", func(c *Config) any { return &c.JournalMaxFiles },
		"maximum journal files per shard; two are created at first, the rest on demand"},
	{"commit_interval_us", "0 to 1ms", func(c *Config) any { return &c.CommitIntervalUs },
		"minimum time between small group commits of a standalone broker; " +
			"fewer flushes for a host that throttles them, at a higher median latency"},
	{"journal_queue_depth", "0 to 64", func(c *Config) any { return &c.JournalQueueDepth },
		"journal writes that a shard may have in flight; 0 means the default. " +
			"More than one makes group commits smaller, so measure first"},
	{"pin_shards", "true or false", func(c *Config) any { return &c.PinShards },
		"pin the thread of each shard to one of the process's CPUs, in order; " +
			"choose the CPUs with taskset or a cpuset"},
	{"scrub_bytes_per_second", "64KiB to 16GiB, or 0", func(c *Config) any { return &c.ScrubBytesPerSecond },
		"rate at which each device is read in the background to detect corruption; 0 disables scrubbing"},
	{"memory_limit_bytes", "at least 200MiB, or 0", func(c *Config) any { return &c.MemoryLimitBytes },
		"all memory that the process may use; 0 uses the cgroup's limit less a sixteenth, or else the host's memory"},
	{"memory_bytes", "at least 96MiB", func(c *Config) any { return &c.MemoryBytes },
		"maximum off-heap memory per shard; the default shrinks to fit the memory limit"},
	{"tail_bytes", "at least 1MiB and at most half of memory_bytes, or 0", func(c *Config) any { return &c.TailBytes },
		"cache of recent messages for consumers; 0 uses 1/32 of the memory that the process has, " +
			"up to a quarter of memory_bytes"},
}

func flagOf(key string) string      { return strings.ReplaceAll(key, "_", "-") }
func (s *setting) flag() string     { return flagOf(s.key) }
func (s *setting) variable() string { return variablePrefix + strings.ToUpper(s.key) }

// ChangedKeys returns the keys whose values differ in c and other.
func (c *Config) ChangedKeys(other *Config) (keys []string) {
	for _, s := range settings {
		if !reflect.DeepEqual(s.field(c), s.field(other)) {
			keys = append(keys, s.key)
		}
	}
	return keys
}

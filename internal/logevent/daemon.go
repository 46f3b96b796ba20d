package logevent

// Events of the mortard process and its admin port.
var (
	BrokerStarting          = define("broker.starting", "The process has locked its data directory and begins recovery.")
	BrokerReady             = define("broker.ready", "The broker listens for clients. For a cluster node, /healthz says whether it serves.")
	BrokerStopping          = define("broker.stopping", "A signal started a graceful shutdown.")
	BrokerStopped           = define("broker.stopped", "The shutdown is complete, and the next start has nothing to replay.")
	BrokerStateChanged      = define("broker.state_changed", "The /healthz state of a standalone broker changed.")
	BrokerDrainFailed       = define("broker.drain_failed", "Client connections did not close cleanly during shutdown. Acknowledged messages are safe.")
	BrokerNotifyFailed      = define("broker.notify_failed", "The broker could not report its state to systemd. Check NOTIFY_SOCKET.")
	BrokerDataDirEmpty      = define("broker.data_dir_empty", "The data directory is empty. Unless this is the first start, check that its volume is mounted.")
	BrokerDataDirGone       = define("broker.data_dir_gone", "The data directory was removed or moved while in use, and the broker exits. Restore it before you restart.")
	BrokerResources         = define("broker.resources", "The broker set GOMAXPROCS and divided its file descriptors for its number of shards.")
	BrokerFileLimitLow      = define("broker.file_limit_low", "The open-file limit does not cover the shards and a minimum of clients. Raise it with ulimit -n or LimitNOFILE.")
	BrokerCPUQuota          = define("broker.cpu_quota", "A cgroup CPU limit can pause the broker and add latency. Remove the limit or raise it well above normal use.")
	BrokerCPULatencyFailed  = define("broker.cpu_latency_failed", "cpu_latency_us could not be applied. Give the broker's user write access to /dev/cpu_dma_latency.")
	ConfigWarning           = define("config.warning", "The configuration is valid but may not mean what was intended. The message names the variable or file.")
	ConfigNoTokens          = define("config.no_tokens", "Any local client has full access. Set auth_file or auth_token_digests to require a token.")
	ConfigAdminExposed      = define("config.admin_exposed", "The admin port has no authentication and is not on loopback. Set `auth_file`, and leave `admin_auth` out.")
	ConfigSecretReadable    = define("config.secret_readable", "Every local user can read peer_secret_file. Run chmod o-r on it.")
	CertificateReloaded     = define("tls.certificate_reloaded", "A certificate or a file of CAs changed, and new connections use it.")
	CertificateReloadFailed = define("tls.reload_failed", "A changed certificate, key or file of CAs is unusable, so the previous one stays in use. Fix it before the next restart.")
	MetricsFailed           = define("admin.metrics_failed", "A scrape of /metrics was incomplete. Check /healthz.")
)

// Events of the connections between nodes.
var (
	PeerConnected      = define("peer.connected", "All lanes to another node are connected.")
	PeerDisconnected   = define("peer.disconnected", "A connection to another node ended. The node with the lower id reconnects.")
	PeerUnreachable    = define("peer.unreachable", "A connection attempt failed and is retried. Check that the node runs, and its address, firewall and secret.")
	PeerRefused        = define("peer.refused", "An incoming connection failed the peer handshake; the error says why. Logged at most every 10 seconds.")
	PeerTooOld         = define("peer.too_old", "Another node runs a release older than 0.9.0 and is refused. Upgrade every node to 0.9.0 first, or stop all nodes and then upgrade them.")
	PeerAcceptFailed   = define("peer.accept_failed", "The peer port cannot accept connections, usually for lack of file descriptors. Raise the open-file limit.")
	PeerConfigMismatch = define("peer.config_mismatch", "Two nodes disagree about a client_addr. Use the same peers setting on all nodes.")
)

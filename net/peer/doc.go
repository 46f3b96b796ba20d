// Package peer keeps the nodes of a cluster connected. It dials and accepts connections, authenticates both ends by a
// shared secret, and carries frames (package engine/cluster/peerwire) between them.
//
// # Connections
//
// Two nodes have separate connections for each lane, or class of traffic: control, log and bulk. The log
// lane has one for each log, up to 16. The node with the lower id dials, and redials with exponential backoff and
// jitter; the other accepts. Both send on every connection. A new connection replaces its predecessor, which the dialer
// has already abandoned. A link is such a series of connections.
//
// Logs that share a connection take turns on it, and so do calls and transfers on the bulk lane (streams.go).
//
// A queued frame is written once or lost with its connection, which Handler.Disconnected reports. This package never
// retransmits. Replication recovers by itself: rounds are resent from the end of the follower's log, timers repeat
// election messages, and catch-ups restart.
//
// # Goroutines
//
// One goroutine accepts. For each link, one dials or awaits the connection and reads it, and another writes.
// The writer sends a batch of frames with one writev, without copying payloads. A received payload has its own buffer,
// which the handler owns until it releases it; small frames are decoded in the read buffer. In steady state neither
// side allocates for an APPEND or a FLUSHED.
//
// If the queue is empty, the sender of a small frame writes it itself without blocking (direct.go), so that a single
// round does not wait for the writer to wake up, for either its APPEND or its FLUSHED.
//
// Unlike on the client port, blocking reads and writes are adequate: a node has two peers, not thousands of clients.
//
// # Bounds
//
// A send queue is limited in bytes (Options.LogQueue, BulkQueue) and frames. It refuses frames beyond that, and the
// sender resumes from its own memory after Handler.Writable. FLUSHED is never refused, because it replaces a queued one
// of the same log. A link is not read while the handler holds too many payloads (Options.Unreleased). The kernel
// buffers at most 256 KiB of unsent bytes for a connection. So a slow or stopped peer costs bounded memory, and delays
// only its own link.
//
// # Handshake
//
// The handshake uses frames of version 0, whose layout must never change. D is the dialer and A the acceptor.
//
//	D -> A  HELLO      D's identity, its range of versions, a nonce
//	A -> D  CHALLENGE  A's identity, the version of this connection, a nonce
//	D -> A  PROOF      HMAC-SHA256(secret, label of the dialer, both bodies)
//	A -> D  WELCOME    HMAC-SHA256(secret, label of the acceptor, both bodies)
//	either  REFUSE     at any point instead: code u16, text (u16 length)
//
// HELLO and CHALLENGE have the same layout; a later version may append to it:
//
//	 0     1     2     3   4         6       8        10    12               28              60
//	+-----+-----+-----+---+---------+-------+--------+-----+----------------+---------------+
//	|min  |max  |lane |idx|from u16 |to u16 |logs u16|level|cluster 16 bytes|nonce 32 bytes |
//	+-----+-----+-----+---+---------+-------+--------+-----+----------------+---------------+
//
// idx numbers the connections of the log lane, and is otherwise 0.
//
// level is two bytes: the feature level that the node has persisted, and the highest that it supports.
//
// HELLO continues with the client addresses in D's configuration. A compares them with its own, only to log a warning.
// A later version may append more.
//
//	 60   61      63
//	+----+-------+-------+------+---------------------------------------------
//	|n u8|node   |length |text  | n times; the length is 0 for an address that
//	|    |u16    |u8     |      | does not fit: HELLO has 512 bytes at most
//	+----+-------+-------+------+---------------------------------------------
//
// The version is the lower of the two maximums; a CHALLENGE has it as both min and max. Either node refuses a version
// below peerwire.OldestVersion, with a text that tells the other's operator what to do.
//
// The secret is never sent. The dialer sends its proof first, so merely connecting yields nothing from which to guess the
// secret. The nonces prevent replay, and the labels prevent reflecting a proof to its sender. Each side compares the
// cluster id and number of logs after verifying the other's proof; a node without a cluster matches any. The checksums
// of each direction are seeded with eight bytes that are derived like the proofs.
//
// The handshake only authenticates. It neither encrypts nor protects against an attacker who can alter the traffic
// between two nodes. That takes TLS or a trusted network.
//
// # TLS
//
// If a connection starts with a TLS handshake, all of the above runs over TLS 1.3. The secret still authenticates the
// nodes, not certificates. The proofs use HMAC-SHA256(secret, label, tls-exporter) as their key, where tls-exporter is
// the channel binding of RFC 9266 and differs for each connection. A man in the middle has a separate connection with
// each node, so it cannot forward one node's proof to the other.
//
// Every node accepts TLS. A node with Options.TLS dials with it and refuses plain connections with code 6, upon which
// the dialer retries with TLS regardless of its own options. So TLS can be enabled node by node, in any order.
//
// A connection keeps its keys (crypto/tls does not renew them), even beyond the 380 GB after which RFC 8446 5.5 advises
// new ones.
//
// # Errors
//
// An invalid frame ends its connection and never reaches the handler. A connection is also closed if nothing arrives
// for IdleTimeout, not even a PONG. No input causes a panic, and declared lengths are not trusted: the read buffer of a
// large body grows with the bytes received.
//
// This package is part of the broker and is not meant for applications, which use package client.
package peer

// Package peerwire defines the frames that the nodes of a cluster send each other, and the flow control of a catch-up.
// It does no I/O. Package net/peer transports the frames and performs the handshake, and the engine acts on them.
//
// This package is part of the broker and is not meant for applications, which use package client.
//
// All integers are big-endian, and all lengths are in bytes. Decoding is strict: reserved bytes must be zero, and
// trailing bytes are refused.
//
// # Frame
//
//	 0     1        2     3       4        8             16
//	+-----+--------+-----+-------+--------+-------------+----------
//	|0xB7 |version |kind |flags  |len u32 |checksum u64 | body ...
//	+-----+--------+-----+-------+--------+-------------+----------
//
// len is the length of the body, at most MaxBody. The checksum is xxHash64 of bytes 0 to 7 and the body. Its seed is
// derived in the handshake, so a frame from another connection fails the check. version is the negotiated version, or 0
// during the handshake. flags bit0 marks a body that is compressed with S2, which only the bulk lane uses. MaxBody also
// bounds the decompressed body.
//
// The checksum leaves out the body on a connection with TLS, which detects damage by itself.
//
// # Lanes
//
// Each pair of nodes has three lanes, so that large frames do not delay small ones: control for
// heartbeats and elections, log for rounds and their acknowledgements, and bulk for long transfers. All lanes carry
// PING and PONG, which echoes the u64 of the PING.
//
// # Lane control: MESSAGE
//
// A replica.Message. Every kind has all fields, and unused ones are zero.
//
//	 0    1     2      3        4      5     6       8         12       14          16
//	+----+-----+------+--------+------+-----+-------+---------+--------+-----------+---------
//	|kind|stage|reason|standing|flags |d u8 |logs   |epoch u32|ends n  |commits m  |cluster
//	|u8  |u8   |u8    |u8      |bit0 granted|u16    |         |u16     |u16        |16 bytes
//	|    |     |      |        |bit1 confirmed      |         |        |           |
//	|    |     |      |        |bit2 full           |         |        |           |
//	|    |     |      |        |bit3 nominated      |         |        |           |
//	+----+-----+------+--------+------+-----+-------+---------+--------+-----------+---------
//	 32           40          48         56        64        66            68        76            84
//	+------------+-----------+----------+---------+---------+-------------+---------+-------------+
//	|instance u64|session u64|sent i64  |room u64 |level u16|max_level u16|lease i64|heartbeat i64|
//	+------------+-----------+----------+---------+---------+-------------+---------+-------------+
//
// Times are in nanoseconds. Three lists follow:
//
//	n ends     epoch u32, index u64, commit u64, floor epoch u32, floor index u64
//	m commits  commit u64
//	d devices  full u8, room u64, count u16, and that many logs u16; a node with one device sends none
//
// In the responses to INSTALL and heartbeats, and in RESIGN, logs holds the sender's replica.Unfitness instead.
//
// # Lane control: STATUS
//
// A node periodically reports its health and the peers that it is connected to: healthy u8, n u8, n times: node u16.
//
// # Lane control: CLOCK
//
// Every node sends every other its clocks, on a new connection and then twice a second: sent i64, echo i64, host i64,
// broker i64, confirmed_ago i64, count u8, and count steps of ago i64, size i64, the oldest first. All times are in
// nanoseconds, and count is at most 64. See Clock.
//
// # Lane log
//
// APPEND. The payload is the round's entries, encoded as in the leader's journal. The receiving journal validates it.
// The round's index is prev_index + 1. A probe has no payload and a point_epoch of 0.
//
//	 0       2     4          8               12              16              24          32
//	+-------+-----+----------+---------------+---------------+---------------+-----------+----------
//	|log u16|0 0  |epoch u32 |prev_epoch u32 |point_epoch u32|prev_index u64 |commit u64 | payload
//	+-------+-----+----------+---------------+---------------+---------------+-----------+----------
//
// FLUSHED. flags bit0 says that the follower is a voter, whose flushes count toward the quorum.
//
//	 0       2      3    4          8          16            24
//	+-------+------+----+----------+----------+-------------+
//	|log u16|flags |0   |epoch u32 |index u64 |instance u64 |
//	+-------+------+----+----------+----------+-------------+
//
// REJECT. verdict is a replica.VerdictKind. epoch is the epoch of the refused APPEND, and known is the highest epoch
// that the follower has seen. last_epoch, last_index and commit describe the end of the follower's log.
//
//	 0       2        3   4          8          12              16              24          32            40
//	+-------+--------+---+----------+----------+---------------+---------------+-----------+-------------+
//	|log u16|verdict |0  |epoch u32 |known u32 |last_epoch u32 |last_index u64 |commit u64 |instance u64 |
//	+-------+--------+---+----------+----------+---------------+---------------+-----------+-------------+
//
// # Lane bulk
//
// Every frame begins with the transfer that it belongs to: log u16, id u32. RECORDS, SKIP, SNAPSHOT and CATCHUP_DONE
// continue with their part number, a u32; see Part. After that:
//
//	FETCH          after_index u64, upto_epoch u32, upto_index u64
//	FETCHED        prev_epoch u32, prev_index u64, epoch u32, index u64, commit u64, payload as in APPEND
//	FETCH_END      ok u8, reason (u16 length, text)
//	CATCHUP        repair u8, more u8, n u32, n times: stream, 0 0, next u64
//	RECORDS        stream, first u64, count u32, payload: records back to back
//	SKIP           stream, next u64
//	SNAPSHOT       what u8, 0, epoch u32, position u64, offset u64, total u64, payload
//	CATCHUP_DONE   epoch u32, index u64, commit u64
//	CATCHUP_ACK    bytes u64
//	CATCHUP_CANCEL reason (u16 length, text)
//	BEHIND         leader_epoch u32, base_epoch u32, base_index u64, committed_epoch u32, committed_index u64
//	TRIMMED        leader_epoch u32, n u32, n times: topic u16, partition u16, first u64
//
// A stream is kind u8, 0, topic u16, partition u16. The requester chooses the id. The response to FETCH is a series of
// FETCHED frames and one FETCH_END, or else BEHIND. The response to CATCHUP is a series of RECORDS, SKIP and SNAPSHOT
// frames in any order, and then CATCHUP_DONE. The requester acknowledges them with CATCHUP_ACK as it goes; see Flow.
// The sender can end the response early with CATCHUP_CANCEL. A connection that breaks ends all transfers on it.
//
// If CATCHUP has repair set, RECORDS may have the stream kind 0x80. Its payload is then a wal.Fragment.
//
// # Lane bulk: CALL and REPLY
//
// A node can send another an opaque request, such as a forwarded Kafka request. Both frames are id u64, declined u8,
// message. They belong to no transfer. Only a REPLY may be declined, and then has no message.
package peerwire

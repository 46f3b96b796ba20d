// Package deadletter is the format of a dead letter: a message that a consumer group could not process, as it is kept in
// the group's dead-letter topic, $dlq.<group>.
//
// A dead letter is a record of that topic. Its key is the message's key, its value an envelope header followed by the
// message's value, and its timestamp the time when the dead letter was stored. Its producer id is 0 and its producer
// sequence is the source topic's incarnation, which is 0 unless that topic's id was reused. The package is pure.
//
// The last reason that a consumer gave for a failure is not in the envelope, but in the header mortarmq-error.
//
// # MMDL, format version 1
//
// All integers are big-endian, all lengths in bytes.
//
//	 0      4       5        6          8            10         12          14        16
//	+------+-------+--------+----------+------------+----------+-----------+---------+
//	|MMDL  |version|reason  |attempts  |header_len  |topic_id  |partition  |flags    |
//	|      |u8 = 1 |u8      |u16       |u16         |u16       |u16        |u16      |
//	+------+-------+--------+----------+------------+----------+-----------+---------+
//	 16           24              32               40                  48
//	+------------+---------------+----------------+-------------------+
//	|sequence u64|producer_id u64|producer_seq u64|published_unix_ms  |
//	|            |               |                |u64                |
//	+------------+---------------+----------------+-------------------+
//	 48                 56            header_len
//	+------------------+-------------+---------------------------
//	|ended_unix_ms u64 |topic name   | the message's value ...
//	+------------------+-------------+---------------------------
//
// header_len counts everything before the value: 56 bytes plus the topic name. That is at most 311 bytes, although the
// specification allows 512. topic_id, partition and sequence say where the original message is stored. The topic's name
// is included because its id may have been deleted or reused since. flags are those of the message's record (bit1
// tombstone, others 0; the key flag follows from the record's key). attempts counts the deliveries that failed.
// published_unix_ms is the original record's timestamp, and ended_unix_ms is when the group gave up on the message.
//
//	reason  1 nack        the last attempt was refused
//	        2 expired     the lease of the last attempt ran out
//	        3 connection  the connection was lost during the last attempt
//	        4 rejected    a consumer refused the message permanently
//	        5 undecided   no producer decided the transaction; sequence is 0, and attempts counts the checks and may be 0
package deadletter

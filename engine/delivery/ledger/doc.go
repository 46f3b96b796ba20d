// Package ledger decides which message of a partition a consumer group gets next, and tracks the messages that it has
// been sent: their leases, acknowledgements, failed attempts and retries.
//
// The package is a pure state machine. In the broker, a delivery loop drives it. It reads no clock, file or global. The
// delivery loop passes monotonic time as a time.Duration (now), wall-clock milliseconds where a time is persisted, and
// a seeded Source for jitter. A Book holds all cursors of one journal, and one goroutine owns it.
//
// # Volatile and committed state
//
// A Cursor is the state of one (group, topic, partition); in a broadcast group each member has its own. Its operations
// (Take, Ack, Nack, Lost, ...) change only volatile state, such as leases, and queue events. AppendRecord drains the
// queued events of all cursors of a journal into a ledger record. Whatever must survive a crash (a message is finished,
// an attempt has failed) takes effect in Apply, which the delivery loop calls once that record is committed. Only then
// may it respond to the client. In between, the message is "settling": it is neither delivered again nor finished. The
// same Apply therefore serves the leader, followers and recovery, and
//
//	state after a restart = Load(snapshot) + Apply(every later record) + Restore
//
// Messages that were in flight are then available again, without having used an attempt, unless the delivery loop has
// saved their leases (SavedLeases). Until Restore, as on a follower, a book only replays records and delivers nothing.
//
// # The window
//
// A message is "fresh" until the cursor reaches it. It is then "open", whether it is in flight or waiting, until a
// committed record finishes it or moves it to a span (see below). Each open message has an entry in the cursor's
// window, a ring sorted by sequence. Fresh messages are appended at its end, a retry reuses its entry, and entries
// leave at the front. If there are no spans, the ack floor is therefore the first entry's sequence - 1, and everything
// between two neighbouring entries is finished. A message that finishes out of order leaves an entry in the state done,
// which is removed later. A window's memory and snapshot are bounded by the number of open messages (Options.MaxOpen,
// MaxDeferred, Room), not by history.
//
//	   floor                   next-1        last
//	done ... | [5] done [9] [10] done | fresh ... | not committed yet
//
// As an optimization, the newest messages may be stored as runs of consecutive sequences (trailingRanges). In-order
// ACKs work on the runs directly; most other operations first expand them into entries.
//
// The cost of a client's request is proportional to the number of messages that it names or changes. At worst, each of
// them also costs a search of the window (window.find), and runs are expanded once. A request that covers all leases
// also checks one leaseBlock per 64 open messages (leaseIter).
//
// # Keyed tables
//
// A Book also has key-value tables for features that need durable, replicated state. Applying a Changes record modifies
// them, so they reach followers, snapshots and recovery in the same way as cursors.
// Tables 12 and 13 have rows of a fixed size, and are stored more compactly (PackedTable).
//
// All ids up to lastTableID are in use. The formats have space for 255, so a later feature level adds a table by
// raising that constant. Earlier releases refuse the new id, so nothing may write it before that level is finalized.
//
// # Record, format version 4
//
// A ledger record's value is a version byte and one or more items, which are applied in order. All integers are
// big-endian.
//
//	item      kind u8 | group u16 | topic u16 | partition u16 | body
//	          kind + 128 | group u16 | topic u16 | partition u16 | member u64 | body     for a member's cursor
//	START     1  floor u64                           creates or resets the cursor; it begins after floor
//	DELIVER   2  member u64, ownership_epoch u64, lease_until_ms u64, n u32, n x (first u64, count u32, delivery_id u64)
//	ACK       3  n u32, n x (first u64, count u32)   ascending, disjoint
//	FAIL      4  n u32, n x (seq u64, failures u16, reason u8, delay_ms u32, due_ms u64)   ascending
//	EXHAUSTED 5  seq u64, letters_last u64           out of attempts; the dead-letter topic ended at letters_last
//	DROP      6  n u32, n x (first u64, count u32)   as ACK, but finished without an acknowledgement
//	FORGET    7                                      removes the cursor
//	DEFER     8  n u32, n x (seq u64, delay_ms u32, due_ms u64)   ascending; unsent messages wait for their delay
//	FILTER    9  n u32, n x (first u64, count u32)   as ACK, but never sent: they are not for this group,
//	                                                 or are a gap in the partition, which needs no DELIVER
//
//	item      kind u8 | table u8 | body              for a keyed table
//	PUT       11 key_len u16, key, value_len u32, value
//	DELETE    12 key_len u16, key
//	TRIM      13 keep u32                            deletes the oldest rows until keep are left
//
// A delayed message that waits in the window is "deferred". When there are many delayed messages, most wait outside the
// window, in spans. spanset.go describes spans, and spanset_format.go their items.
//
// A DELIVER opens its messages. The delivery ids of a run count up from delivery_id. Some messages are opened without
// being sent: those that are deferred, filtered, scheduled, set aside, kept by a reset or ordered by key. They get a
// "placeholder DELIVER", whose delivery ids no consumer receives. A DELIVER must not leave out a sequence that the
// cursor has not reached, so the FILTER of a gap stands between the DELIVER items of the messages around it.
//
// In a FAIL, failures is the message's total number of failures including this one, so applying a FAIL twice does no
// harm. Attempt numbers are not recorded: a delivery's attempt is 1 + the committed failures. An operator's override is
// a FAIL that leaves the total unchanged; see override.go.
//
// Version 3 lacks FILTER, tables and spans, version 2 also DEFER, and version 1 also members' cursors. A record is
// written in the lowest version that has all its items.
//
// This package is part of the broker and is not meant for applications, which use package client.
package ledger

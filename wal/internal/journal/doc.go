// Package journal is a shard's write-ahead log: group commit in rounds, file recycling, positions in the replicated
// log, and replay. It knows nothing about segments. The documentation of package wal draws its files.
//
// Package wal exposes Journal, Round and their options by alias, so their exported fields and methods are public API.
//
// # The chain of rounds
//
// Journal files are preallocated, and reused without being erased, so a file's length does not show where the log ends.
// Instead the rounds form a chain. Each carries its number, its own checksum and the checksum of the round before it.
// It also names the start that wrote it: every start (a call of Recover) picks a higher epoch and a random nonce, and
// writes an empty START round first. This epoch is the journal's own; the leader's epoch is in LogPosition.
//
// Recovery follows the chain from the checkpoint. The last round that continues it is the tail.
//
// # Torn tail or corruption
//
// If the round after the tail is unreadable, there are two explanations, and its bytes cannot tell them apart:
//
//   - A torn tail: a crash interrupted its write. It was never reported durable, so no acknowledgement depends on
//     this copy, and it is safe to discard.
//   - Corruption: it was durable and was damaged later. Discarding it could lose acknowledged data.
//
// Recovery therefore looks elsewhere for proof that the round was once durable. Any one of these makes it corruption:
//
//  1. The checkpoint covers the round (Replay.From).
//  2. The record of removed run files covers it. Run files, which hold the large entries of split rounds, are removed
//     only after a checkpoint.
//  3. The round's part in the journal file is intact, but its run file is missing or too short. A torn write cannot
//     cause that, because a run file is allocated and flushed before any round refers to it.
//  4. The mark file covers it. That file records the newest durable round after 10 ms without a write, and at Close.
//  5. An intact later round covers it with its Flushed field, the newest round that was durable when it was sealed.
//
// A later round is no proof by its mere presence, because writes that are in flight together may reach the disk in any
// order. Suppose that round 7 is the tail, 8 is unreadable and 9 is intact. If 9 has Flushed = 7, then 8 was still in
// flight when 9 was sealed, and both are a torn tail. If 9 has Flushed = 8, then 8 is corrupt.
//
// Without proof, the new START round takes the place and the number of the torn round. With proof, Recover returns a
// CorruptionError, unless Replay.Suspect lets a cluster node continue and fetch the lost data from its peers.
// recoverer.classifyTail makes the decision.
//
// The method has one limit. If a crash comes after a flush but before the mark or a later round records it, or if that
// evidence is lost too, then damage to the rounds of that flush looks like a torn tail.
package journal

// Package metadata is the state machine of the metadata log: topics, groups, members, assignments and leaders.
//
// This package is part of the broker and is not meant for applications, which use package client.
//
// The package is pure: it has no I/O, clock, goroutine, lock or randomness. Only the leader writes to the log. It
// checks a change against the State (with CheckCreateTopic and the other Check methods), proposes it as a Mutation, and
// applies it once the log has committed it. Every replica and every recovery applies the same mutations in the same
// order. They all arrive at the same State, and their snapshots are identical byte for byte.
//
// # Mutation, version 1
//
// All integers are big-endian; str is a u16 length and that many bytes.
//
//	u8 version (1) | u8 type | fields
//
//	1 topic created    topic u16, partitions u16, name str, settings str (canonical JSON)
//	2 topic deleted    topic u16
//	3 group created    group u16, topic u16, start policy u8, name str, settings str (canonical JSON)
//	4 group deleted    group u16
//	5 member joined    group u16, member u64, membership epoch u32
//	6 member left      group u16, member u64, membership epoch u32
//	7 assigned         group u16, membership epoch u32, assignment epoch u32, count u32,
//	                   count x (partition u16, member u64, ownership epoch u64)
//	8 leader changed   node u16
//	9 group changed    group u16, settings str (canonical JSON)
//	10 topic changed   topic u16, settings str (canonical JSON)
//	11 topic trimmed   topic u16, count u32, count x (partition u16, first sequence u64)
//	12 feature level   level u16
//	13 topic ids released  count u16
//	14 route changed   local share u8 (its index + 1; 0: none), route str (protocol.TopicRoute.Append), owner 16 bytes,
//	                   then a u8 that is 0, or the type and fields of the mutation that creates or deletes the share
//	15 definition stamped  topic u16, version u64, authority 16 bytes, count u32, count x (group u16, defined id u64)
//	16 write fence     on u8 (0 or 1)
//	17 topic grown     topic u16, partitions u16
//	18 Kafka home changed  length u32, a kafkahome.State as canonical JSON
//	19 group declared  group u16, settings str (canonical JSON)
//
// From feature level 7, the top bit of a start policy says that the group is implicit; see Group.Implicit.
//
// mutation_id and leader_epoch are not in the mutation: they are the sequence and the leader_epoch of the record that
// carries it. Decoding is strict: what it accepts re-encodes to the same bytes, except that topic settings with Kafka
// configs are normalized; see topicSettingsJSON.normalizeStored.
package metadata

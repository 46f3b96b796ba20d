package format

import "encoding/binary"

// The state of a node of a cluster (MMRS, replica.mmrs in the data directory) is a slot file, see slotfile.go:
//
//	0  "MMRS"                               16  16 bytes, the cluster's id, zeros while there is none
//	4  u8 format version 1 or 2             32  u32 promised epoch
//	5  u8 flags: 1 forming, 2 learner,      36  u16 candidate, the node that it was promised to
//	   4 suspect, 8 alone, 16 diverged      38  u16 number of logs
//	6  u16 node id                          40  u16 feature level (version 2), then zeros
//	8  u64 generation                      120  u64 checksum
//
// Version 2 is written only above feature level 1, so the first release opens the file until then and refuses it
// afterwards.
const (
	ReplicaStateFile = "replica.mmrs"

	stateFlagForming  = 1 << 0
	stateFlagLearner  = 1 << 1
	stateFlagSuspect  = 1 << 2
	stateFlagAlone    = 1 << 3
	stateFlagDiverged = 1 << 4
)

var ReplicaFormat = StateFormat{Magic: "MMRS", Version: 2}

// ReplicaState is the persistent state of a cluster node. The zero value belongs to a node that has never been in a
// cluster.
type ReplicaState struct {
	// Cluster is the id of the cluster, zero while the node belongs to none.
	Cluster [16]byte
	// Node is the node's own id; a data directory belongs to one node.
	Node uint16
	// Logs is the number of logs of the cluster.
	Logs uint16
	// Promised is the highest epoch that the node has voted in or followed. Candidate is the node that it voted for in
	// that epoch, or 0.
	Promised  Epoch
	Candidate uint16
	// Forming says that Cluster may not be known to all its nodes yet.
	Forming bool
	// Learner says that the node may have lost promises or flushed rounds, or is discarding rounds in order to catch
	// up.
	Learner bool
	// Suspect says that rounds that the node acknowledged as durable may be missing from its logs; see
	// OpenOptions.Suspect.
	Suspect bool
	// Diverged says that the node and a leader have committed different rounds. The node accepts no more rounds and
	// counts toward no quorum.
	Diverged bool
	// Alone says that the node has permanently become a cluster of one, so its log no longer matches its former peers'.
	// Once saved, it is never cleared.
	Alone bool
	// Level is the feature level. Level 1 is read back as 0.
	Level uint16
}

// EncodeReplicaState encodes s into the used part of a slot. StateFormat.Seal completes the slot.
func EncodeReplicaState(s ReplicaState, b *[StateUsed]byte) {
	*b = [StateUsed]byte{}
	for _, f := range [...]struct {
		set bool
		bit byte
	}{{s.Forming, stateFlagForming}, {s.Learner, stateFlagLearner}, {s.Suspect, stateFlagSuspect}, {s.Alone, stateFlagAlone}, {s.Diverged, stateFlagDiverged}} {
		if f.set {
			b[5] |= f.bit
		}
	}
	binary.BigEndian.PutUint16(b[6:], s.Node)
	copy(b[16:32], s.Cluster[:])
	binary.BigEndian.PutUint32(b[32:], uint32(s.Promised))
	binary.BigEndian.PutUint16(b[36:], s.Candidate)
	binary.BigEndian.PutUint16(b[38:], s.Logs)
	b[4] = 1
	if s.Level > 1 {
		b[4] = 2
		binary.BigEndian.PutUint16(b[40:], s.Level)
	}
}

// DecodeReplicaState reads the state from a whole slot.
func DecodeReplicaState(b []byte) (s ReplicaState, err error) {
	s = ReplicaState{
		Cluster: [16]byte(b[16:32]), Node: binary.BigEndian.Uint16(b[6:]), Logs: binary.BigEndian.Uint16(b[38:]),
		Promised: Epoch(binary.BigEndian.Uint32(b[32:])), Candidate: binary.BigEndian.Uint16(b[36:]),
		Forming: b[5]&stateFlagForming != 0, Learner: b[5]&stateFlagLearner != 0, Suspect: b[5]&stateFlagSuspect != 0, Alone: b[5]&stateFlagAlone != 0,
		Diverged: b[5]&stateFlagDiverged != 0, Level: binary.BigEndian.Uint16(b[40:]),
	}
	if b[5]&^(stateFlagForming|stateFlagLearner|stateFlagSuspect|stateFlagAlone|stateFlagDiverged) != 0 || !AllZero(b[42:StateSumOffset]) || s.Node == 0 ||
		s.Level == 1 || (s.Level > 1) != (b[4] > 1) {
		return s, &CorruptionError{Cause: errImpossibleState}
	}
	return s, nil
}

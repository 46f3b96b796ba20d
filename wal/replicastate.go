package wal

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

var errStateLost = errors.New("this node's votes are lost: move the data directory aside so that the node " +
	"rejoins its cluster and resyncs")

// OtherNodeError says that a data directory belongs to another node of the cluster, whose promises are in it.
type OtherNodeError struct{ Node uint16 }

func (e *OtherNodeError) Error() string {
	return "it belongs to another node: each node needs its own data directory"
}

// InCluster reports whether content, read from a state file, belongs to a cluster node. It also returns true for
// unreadable content, because it may hold promises that other nodes rely on.
func InCluster(content []byte) bool {
	found := false
	for b := content; len(b) >= format.StateSlotLen; b = b[format.StateSlotLen:] {
		if ok, err := format.ReplicaFormat.Check("", b[:format.StateSlotLen]); err != nil || !ok {
			continue
		}
		s, err := format.DecodeReplicaState(b)
		if err != nil || s.Cluster != [16]byte{} {
			return true
		}
		found = true
	}
	return !found
}

// ReplicaFile keeps a node's ReplicaState. All methods belong to the goroutine that owns its disk; saves complete
// inside that disk's Poll.
type ReplicaFile struct {
	f     *diskio.SlotFile
	state ReplicaState
}

// OpenReplicaFile opens the state file in the data directory dir, and creates both if they are missing. A new state is
// zero except for the node's id. The file holds 8 KiB of pool until Close.
//
// A file whose two slots are both damaged is a *CorruptionError: the node's promises are lost, and it must not go on as
// if it had made none. The state of another node yields an *OtherNodeError.
func OpenReplicaFile(w diskio.Waiter, pool *ring.Pool, dir string, node uint16) (*ReplicaFile, error) {
	if node == 0 {
		return nil, errors.New("a node's id is at least 1")
	}
	if err := diskio.MakeDir(diskio.NewBlocking(w), dir); err != nil {
		return nil, err
	}
	var initial [format.StateUsed]byte
	format.EncodeReplicaState(ReplicaState{Node: node}, &initial)
	path := filepath.Join(dir, format.ReplicaStateFile)
	f, err := diskio.OpenSlotFile(w, pool, path, format.ReplicaFormat, initial[:])
	if err != nil {
		if errors.Is(err, diskio.ErrStateSlots) {
			err = fmt.Errorf("%w; %w", err, errStateLost)
		}
		return nil, fmt.Errorf("open the node's state: %w", err)
	}
	state, err := format.DecodeReplicaState(f.Current[:])
	if err == nil && state.Node != node {
		err = &OtherNodeError{Node: state.Node}
	}
	if err != nil {
		return nil, errors.Join(format.WithPath(path, err), f.Close(w))
	}
	return &ReplicaFile{f: f, state: state}, nil
}

// State returns the state that was saved last, whether or not it is durable yet.
func (r *ReplicaFile) State() ReplicaState { return r.state }

// SetDisk makes the file use another disk from now on. Nothing may be in flight.
func (r *ReplicaFile) SetDisk(d Disk) { r.f.Disk = d }

// Save makes s durable, keeping the node's id. done, which may be nil, is called inside the disk's Poll, or possibly at
// once with the sticky *FailedError. States are saved in order. One that is still waiting is superseded by the next,
// and is reported as durable with it.
func (r *ReplicaFile) Save(s ReplicaState, done func(error)) {
	s.Node, s.Alone = r.state.Node, s.Alone || r.state.Alone
	r.state = s
	var b [format.StateUsed]byte
	format.EncodeReplicaState(s, &b)
	r.f.Save(&b, done)
}

// SaveWait is like Save, but blocks until the state is durable. w must be the file's disk.
func (r *ReplicaFile) SaveWait(w diskio.Waiter, s ReplicaState) error {
	s.Node, s.Alone = r.state.Node, s.Alone || r.state.Alone
	r.state = s
	var b [format.StateUsed]byte
	format.EncodeReplicaState(s, &b)
	return r.f.Wait(w, &b)
}

// Err returns the sticky error, a *FailedError, or nil. After an error the node must make no more promises, because the
// file's content is unknown until it is reopened.
func (r *ReplicaFile) Err() error { return r.f.Err }

// Idle reports whether the file has no I/O in flight.
func (r *ReplicaFile) Idle() bool { return !r.f.Busy }

// Close waits on w for the saves in progress and closes the file.
func (r *ReplicaFile) Close(w diskio.Waiter) error { return r.f.Close(w) }

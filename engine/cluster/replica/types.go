package replica

import (
	"errors"
	"fmt"
)

// NodeID names a node of the cluster; 0 is nobody.
type NodeID uint16

// Epoch numbers the leaderships of a cluster; 0 is before the first. At most one node ever leads in an epoch.
type Epoch uint32

// Index numbers the rounds of one log: 1, 2, 3 and so on without gaps; 0 is before the first.
type Index uint64

// Instance is a random number that a node replaces whenever it may have lost flushed rounds: at each start, after a
// catch-up, and when it finds damage. A leader relies on a node's acknowledgements only while its Instance stays the
// same. Instances are compared only for equality.
type Instance uint64

// ClusterID names a cluster; the zero value is none.
type ClusterID [16]byte

// Point identifies a round of a log. Rounds of one log with the same Point are identical on all nodes.
type Point struct {
	Epoch Epoch
	Index Index
}

// Less orders points as elections do: by the epoch first.
func (p Point) Less(q Point) bool {
	if p.Epoch != q.Epoch {
		return p.Epoch < q.Epoch
	}
	return p.Index < q.Index
}

// String returns "epoch/index".
func (p Point) String() string { return fmt.Sprintf("%d/%d", p.Epoch, p.Index) }

// End is where a log ends on one node.
type End struct {
	// Last is the newest round up to which the log is durable, or zero if the log is empty.
	Last Point
	// Commit is the highest index that this node knows to be committed. The cluster's may be higher.
	Commit Index
	// Floor is the newest round that a new leader must reach, as far as this node knows: an election fails if the best
	// copy of the log ends before it. It is the round at Commit, or the one given to Log.SetFloor if that is higher. It
	// can be after Last, as during a catch-up.
	Floor Point
}

// Standing says whether a node is a voter, a suspect or a learner. That decides whether elections and commits may rely
// on it.
type Standing uint8

const (
	// Voter is a node whose flushes, promises and log ends all count.
	Voter Standing = iota
	// Suspect is a node that may have lost flushed rounds, for example from a damaged journal. It remembers its
	// promises, but its flushes do not count toward commits, and its logs may be shorter than it has acknowledged.
	Suspect
	// Learner is a node that joined with an empty disk, so it may have forgotten its promises too. It counts toward no
	// election, commit or lease.
	Learner
)

// String returns the name for logs and the admin port.
func (s Standing) String() string {
	switch s {
	case Voter:
		return "voter"
	case Suspect:
		return "suspect"
	case Learner:
		return "learner"
	}
	return fmt.Sprintf("standing %d", uint8(s))
}

var (
	// ErrLogState means that the host asked a Log or a Node for something that its state does not allow.
	ErrLogState = errors.New("replica: not possible in this state")
	// ErrDivergent says that two nodes have committed different rounds at one index (error code 0x6009).
	ErrDivergent = errors.New("replica: committed rounds differ between nodes")
	// ErrConfig says that a node was configured in a way that can't work.
	ErrConfig = errors.New("replica: configuration refused")
)

// majorityOf is how many of n nodes are a majority.
func majorityOf(n int) int { return n/2 + 1 }

package cluster

import (
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// consumeRestoreReceipt removes the RestoreReceipt file when a restored node first becomes a voter. If that happens
// through an election among suspects, it logs the event at info level and returns true, so that logReplicaEvent does
// not log an error. All nodes are suspect after a restore, but no data is lost.
func (n *Node) consumeRestoreReceipt(o replica.Event) bool {
	if n.opts.Engine.Stepped || (o.What != replica.EventVoter && o.What != replica.EventAllSuspect) {
		return false
	}
	if o.What == replica.EventVoter && o.Peer != n.opts.Self {
		return false // a follower was promoted, and the leader's control loop must not wait for its disk
	}
	// Either event makes the node a voter. Remove fails if the node was never restored, or has been a voter since.
	receipt := filepath.Join(n.opts.Engine.DataDir, engine.RestoreReceipt)
	if err := os.Remove(receipt); err != nil || o.What == replica.EventVoter {
		return false
	}
	n.log.Info("cluster: first election after a restore", logevent.ClusterRestored.Attr(), "epoch", o.Epoch)
	return true
}

// freshlyRestored reports whether the node was restored from a backup and has not become a voter since, so that its
// RestoreReceipt still exists. Such a node is marked suspect because of the restore, not because its data is damaged.
func (n *Node) freshlyRestored() bool {
	if n.opts.Engine.Stepped {
		return false
	}
	_, err := os.Stat(filepath.Join(n.opts.Engine.DataDir, engine.RestoreReceipt))
	return err == nil
}

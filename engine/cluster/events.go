package cluster

import (
	"context"
	"log/slog"
	"slices"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// replicaEventLevelsAndIDs gives each event of the replication state machine its log level and stable id.
var replicaEventLevelsAndIDs = map[replica.EventKind]struct {
	level slog.Level
	id    logevent.ID
}{
	replica.EventForeignCluster:  {slog.LevelError, logevent.ForeignCluster},
	replica.EventElection:        {slog.LevelDebug, logevent.ElectionStarted},
	replica.EventElectionLost:    {slog.LevelDebug, logevent.ElectionAbandoned},
	replica.EventElected:         {slog.LevelInfo, logevent.Elected},
	replica.EventLosingElection:  {slog.LevelError, logevent.ElectionUnsafe},
	replica.EventSteppedDown:     {slog.LevelWarn, logevent.SteppedDown},
	replica.EventFollows:         {slog.LevelInfo, logevent.Following},
	replica.EventFollowerLag:     {slog.LevelWarn, logevent.FollowerLagging},
	replica.EventFollowerOK:      {slog.LevelInfo, logevent.FollowerRecovered},
	replica.EventQuorumLost:      {slog.LevelWarn, logevent.QuorumLost},
	replica.EventQuorumRecovered: {slog.LevelInfo, logevent.QuorumRecovered},
	replica.EventVoter:           {slog.LevelInfo, logevent.VoterRestored},
	replica.EventTwoLeaders:      {slog.LevelError, logevent.TwoLeaders},
	replica.EventFetchFailed:     {slog.LevelWarn, logevent.FetchFailed},
	replica.EventLogsDiffer:      {slog.LevelError, logevent.ShardsDiffer},
	replica.EventDiskFull:        {slog.LevelWarn, logevent.PeerDiskFull},
	replica.EventDiskRoom:        {slog.LevelInfo, logevent.PeerDiskRecovered},
	replica.EventHandsOver:       {slog.LevelWarn, logevent.FullLeaderTransfers},
	replica.EventDataLost:        {slog.LevelError, logevent.MajorityDataLost},
	replica.EventAllSuspect:      {slog.LevelError, logevent.AllSuspect},
	replica.EventDamagedFiles:    {slog.LevelWarn, logevent.DamagedLeaderTransfers},
	replica.EventOutpaced:        {slog.LevelWarn, logevent.SlowLeaderTransfers},
	replica.EventCommitStalled:   {slog.LevelWarn, logevent.CommitStalled},
	replica.EventTransfer:        {slog.LevelInfo, logevent.LeaderTransfers},
	replica.EventUnfit:           {slog.LevelWarn, logevent.UnfitLeaderTransfers},
	replica.EventLeaseNotRenewed: {slog.LevelWarn, logevent.LeaseNotRenewed},
}

// logReplicaEvent logs an event of the replication state machine.
func (n *Node) logReplicaEvent(o replica.Event) {
	if n.consumeRestoreReceipt(o) {
		return
	}
	event := replicaEventLevelsAndIDs[o.What]
	if o.What == replica.EventSteppedDown && o.Code == 0 { // a requested transfer or a shutdown
		event.level = slog.LevelInfo
	}
	attrs := []any{event.id.Attr(), "epoch", o.Epoch}
	if o.Peer != 0 {
		attrs = append(attrs, "peer", n.nameOf(o.Peer))
	}
	if o.What == replica.EventDataLost {
		attrs = append(attrs, "nodes", n.cluster.NodeNames(
			slices.DeleteFunc(slices.Clone(n.cluster.Nodes), func(id replica.NodeID) bool { return id == n.opts.Self }),
		))
	}
	if o.What == replica.EventUnfit {
		attrs = append(attrs, "reason", n.fitness.reportedUnfitness.String())
	}
	if o.Log >= 0 {
		attrs = append(attrs, "log", o.Log)
	}
	if o.Code != 0 {
		attrs = append(attrs, "code", o.Code)
	}
	n.log.Log(context.Background(), event.level, "cluster: "+o.What.String(), attrs...)
}

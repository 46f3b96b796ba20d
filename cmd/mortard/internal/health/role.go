package health

import (
	"fmt"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/net/admin"
)

const diskStalledState = "this node's disk is stalled: a write has not completed"

// Standalone reports on a broker without peers. It says so, in case its operator meant to set up a cluster.
func Standalone(e engine.Health) Report {
	if e.Failure != "" {
		return Report{State: e.Failure}
	}
	return Report{Healthy: true, State: "single node, serving", Restriction: e.Restriction, Conditions: fullDevices(e)}
}

// fullDevices says where this node lacks space.
func fullDevices(e engine.Health) []string {
	if e.FullDevices == "" {
		return nil
	}
	return []string{"free some space in " + e.FullDevices}
}

// NodeWithoutEngine reports on a cluster node whose data is not open. missing describes the nodes without a connection.
func NodeWithoutEngine(st *cluster.NodeStatus, missing []string) Report {
	switch {
	case st.Failed:
		return Report{State: "this node's data can't be opened: see its log"}
	case st.ReopenAwaitsWrite:
		return Report{State: diskStalledState}
	case st.Cluster != replica.ClusterID{}:
		return Report{State: "recovering"}
	case len(missing) == 0:
		return Report{State: "forming the cluster with the other nodes"}
	}
	return Report{State: "waiting for the other nodes to form the cluster", MissingPeers: missing}
}

// Node reports on a cluster node with an engine.
func Node(st *cluster.NodeStatus, e engine.Health, missing []string) Report {
	if e.Failure != "" {
		return Report{State: e.Failure}
	}
	r := roleReport(st, e)
	r.Add(fullDevices(e))
	for _, id := range st.FullDisks.List() {
		r.FullDisks = append(r.FullDisks, config.NodeName(id))
	}
	if !r.Healthy && (st.Role == "leader" || st.LeaderAddr == "") {
		r.MissingPeers = missing
	}
	return r
}

// roleReport reports on a node whose engine is healthy. A node that has no vote or lags is not healthy, so that a
// rolling restart waits until it can replace the next one.
func roleReport(st *cluster.NodeStatus, e engine.Health) Report {
	switch {
	case st.Frozen:
		return Report{State: "this node is unresponsive: the process was suspended or its disk hangs"}
	case st.Failed:
		return Report{State: "this node's disk has failed, or data on it can't be served: it neither leads nor votes until it is restarted; see its log"}
	case st.Stalled:
		return Report{State: diskStalledState}
	case st.Diverged:
		return Report{State: "this node and its leader have conflicting committed records (0x6009): see docs/operating/repair.md"}
	case st.Serving:
		state := fmt.Sprintf("leader of epoch %d, quorum %s, serving", st.Epoch, admin.QuorumState(st.Quorum))
		return Report{Healthy: true, State: state, Restriction: e.Restriction}
	case st.Role == "leader":
		r := Report{State: fmt.Sprintf("leader of epoch %d without a majority: read only", st.Epoch)}
		if e.Quarantined {
			r.Restriction = e.Restriction
		}
		return r
	case st.Standing != replica.Voter && st.LeaderAddr == "":
		return Report{State: fmt.Sprintf("catching up as a %s: no leader is known", st.Standing)}
	case st.LeaderAddr == "":
		return Report{State: "no leader is known"}
	case st.Standing != replica.Voter, st.Behind:
		state := fmt.Sprintf("catching up as a %s: follows node %s in epoch %d", st.Standing, st.LeaderName, st.Epoch)
		if st.CatchupStalled {
			state += ", but makes no progress: see its log"
		}
		return Report{State: state}
	}
	state := fmt.Sprintf("follows node %s in epoch %d as a %s", st.LeaderName, st.Epoch, st.Standing)
	return Report{Healthy: true, State: state}
}

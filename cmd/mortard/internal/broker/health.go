package broker

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/net/admin"
)

// Ready implements admin.ReadySource.
func (s *source) Ready(scope admin.ReadyScope) (ok bool, state string) {
	ok, state = s.Healthy()
	n := s.node.Load()
	if !ok || n == nil {
		return ok, state
	}
	if scope == admin.ReadyNode {
		// The leader always stays in service: clients have no other way in while both followers wait for their link.
		return n.Status().Serving || n.mesh().joined(), state
	}
	ok, remarks := n.mesh().clusterReady()
	return ok, withRemarks(state, remarks)
}

func withRemarks(state string, remarks []string) string {
	return strings.Join(append([]string{state}, remarks...), "; ")
}

// maxNamedHolds bounds the groups that the health text names.
const maxNamedHolds = 3

// holdRemarks names the groups that hold back the most data. It leaves out the amounts, because every change of the text is logged.
func holdRemarks(holds []coord.RetentionHold) (remarks []string) {
	for _, h := range holds[:min(len(holds), maxNamedHolds)] {
		remarks = append(remarks, fmt.Sprintf("group %q blocks retention on topic %q", h.Group, h.Topic))
	}
	slices.Sort(remarks)
	if more := len(holds) - len(remarks); more > 0 {
		remarks = append(remarks, fmt.Sprintf("%d more in /topics", more))
	}
	return remarks
}

// holdCount is holdRemarks without the names.
func holdCount(holds []coord.RetentionHold) []string {
	switch len(holds) {
	case 0:
		return nil
	case 1:
		return []string{"1 group blocks retention; see /topics"}
	}
	return []string{fmt.Sprintf("%d groups block retention; see /topics", len(holds))}
}

// describeHolds names topics and groups only where /topics lists them to everybody anyway.
func (s *source) describeHolds(holds []coord.RetentionHold) []string {
	if s.privateNames {
		return holdCount(holds)
	}
	return holdRemarks(holds)
}

// shareRemarks counts the shares of spread topics that keep expired messages until their definition is confirmed.
func shareRemarks(unconfirmed int) []string {
	if unconfirmed == 0 {
		return nil
	}
	return []string{fmt.Sprintf("spread topics whose retention waits for the controller: %d", unconfirmed)}
}

func (n *node) mesh() *mesh { return newMesh(n.id, n.transport.Neighbors()) }

// health is what /healthz says of a node of a cluster.
func (n *node) health(describeGrowth func(*engine.Engine) []string) (ok bool, state string) {
	st := n.Status()
	if e := n.Engine(); e != nil {
		if ok, state = e.Healthy(); !ok {
			return ok, state
		}
		ok, state = clusterHealth(&st, state)
		if ok {
			state = withRemarks(state, append(n.mesh().cuts(), describeGrowth(e)...))
			state = withRemarks(state, shareRemarks(e.UnconfirmedShares()))
			state = withRemarks(state, kafkaTxRemarks(e.KafkaTxStats()))
		}
		return ok, state + alone(&st, ok, n.transport.Missing())
	}
	switch {
	case st.Failed:
		return false, "this node's data can't be opened: see its log"
	case st.Cluster == replica.ClusterID{}:
		return false, forming(n.transport.Missing())
	}
	return false, "recovering"
}

// forming is what /healthz says before there is a cluster; missing are the nodes without a connection.
func forming(missing []string) string {
	if len(missing) == 0 {
		return "forming the cluster with the other nodes"
	}
	return "waiting for the other nodes to form the cluster: " + strings.Join(missing, "; ")
}

// alone says which connections are missing where that may be why nobody leads, or can't go on.
func alone(st *engine.NodeStatus, healthy bool, missing []string) string {
	if healthy || len(missing) == 0 || st.Role != "leader" && st.LeaderAddr != "" {
		return ""
	}
	return ": " + strings.Join(missing, "; ")
}

// clusterHealth is what /healthz says of a node whose engine is well, with the disks that are nearly full.
func clusterHealth(st *engine.NodeStatus, serving string) (ok bool, state string) {
	ok, state = roleHealth(st, serving)
	if full := st.FullDisks.List(); len(full) > 0 {
		names := make([]string, len(full))
		for i, id := range full {
			names[i] = config.NodeName(id)
		}
		state += "; disks nearly full: " + strings.Join(names, ", ")
	}
	return ok, state
}

// roleHealth is what /healthz says of a node whose engine is well, which itself says serving. A node that doesn't count, or lacks
// what was committed without it, is not healthy: who restarts the nodes one by one must wait until it can stand in for the next.
func roleHealth(st *engine.NodeStatus, serving string) (ok bool, state string) {
	switch {
	case st.Frozen:
		return false, "this node is unresponsive: the process was suspended or its disk hangs"
	case st.Failed:
		return false, "this node's disk has failed, or data on it can't be served: it neither leads nor votes until it is restarted; see its log"
	case st.Stalled:
		return false, "this node's disk is stalled: a write has not completed"
	case st.Diverged:
		return false, "this node and its leader have conflicting committed records (0x6009): see docs/operating/repair.md"
	case st.Serving:
		return true, fmt.Sprintf("leader of epoch %d, quorum %s, %s", st.Epoch, quorum(st.Quorum), serving)
	case st.Role == "leader":
		state := fmt.Sprintf("leader of epoch %d without a majority: read only", st.Epoch)
		if _, damaged, ok := strings.Cut(serving, ", except "); ok {
			state += ", except " + damaged
		}
		return false, state
	case st.Standing != replica.Voter && st.LeaderAddr == "":
		return false, fmt.Sprintf("catching up as a %s: no leader is known", st.Standing)
	case st.LeaderAddr == "":
		return false, "no leader is known"
	case st.Standing != replica.Voter, st.Behind:
		return false, fmt.Sprintf("catching up as a %s: follows node %s in epoch %d", st.Standing, st.LeaderName, st.Epoch)
	}
	return true, fmt.Sprintf("follows node %s in epoch %d as a %s", st.LeaderName, st.Epoch, st.Standing)
}

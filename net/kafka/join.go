package kafka

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// A follower that is cut off serves Metadata from its own copy. If that copy did not show yet that the replica group
// has joined a Kafka cluster, the follower would list only the local partitions of a spread topic. So a leader commits
// a join only after every node has recorded it in its joinFile.

const (
	// joinAnnouncementPrefix begins the forwarded request with which a leader announces that its replica group is
	// joining a Kafka cluster. A memberListVersion in JSON follows.
	joinAnnouncementPrefix = "mortarmq kafka join\n"
	// listenerCheckRequest is a forwarded request that only tests whether a node has a Kafka listener.
	listenerCheckRequest  = "mortarmq kafka probe\n"
	joinNeedsAllNodesText = "joining a Kafka cluster needs every node, with its Kafka listener"
	// joinTimeout is how long a leader waits for the other nodes to confirm a probe or an announcement. It is below the
	// controller's timeout.
	joinTimeout = 3 * time.Second
)

// announceJoin makes every node record durably that this replica group is joining a Kafka cluster. It does nothing
// unless the member list c makes the replica group a new member. If it returns nil, the leader may commit c.
func (s *Server) announceJoin(ctx context.Context, v *engine.View, c kafkahome.Cluster) error {
	if s.opts.Cluster == nil || api.KafkaClusterMembership(v) != nil {
		return nil
	}
	var state kafkahome.State
	if stored := v.Registry.KafkaHome(); stored != nil {
		state = *stored
	}
	next, err := state.Configure(c, v.ClusterID)
	if err != nil || next.Own() == nil {
		return err
	}
	text, _ := json.Marshal(memberListVersionOf(&c)) // it has only numbers
	if problem := s.sendToPeers(ctx, append([]byte(joinAnnouncementPrefix), text...)); problem != "" {
		return routeConflictError("%s", problem)
	}
	if !s.recordClusterJoin(memberListVersionOf(&c)) {
		return routeConflictError("%s; see the leader's log", joinNeedsAllNodesText)
	}
	return nil
}

// clusterJoinProblem returns why announceJoin would not reach every node, or "". It changes nothing.
func (s *Server) clusterJoinProblem(ctx context.Context) string {
	if s.opts.Cluster == nil {
		return ""
	}
	return s.sendToPeers(ctx, []byte(listenerCheckRequest))
}

// sendToPeers forwards a request to all other nodes if all are connected. It returns what went wrong, or "".
func (s *Server) sendToPeers(ctx context.Context, request []byte) (problem string) {
	peers := s.opts.Cluster.Peers()
	for _, p := range peers {
		if !p.Connected {
			return fmt.Sprintf("%s; start node %d", joinNeedsAllNodesText, p.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for _, p := range peers {
		if _, err := s.opts.Cluster.Forward(ctx, p.ID, request); err != nil {
			return fmt.Sprintf("%s; see the log of node %d: %v", joinNeedsAllNodesText, p.ID, err)
		}
	}
	return ""
}

// receiveJoinAnnouncement records the join that a leader has announced, and reports whether the record is durable.
func (s *Server) receiveJoinAnnouncement(text []byte) bool {
	var m memberListVersion
	return json.Unmarshal(text, &m) == nil && m.Cluster != 0 && s.recordClusterJoin(m)
}

func (s *Server) recordClusterJoin(m memberListVersion) bool {
	err := s.roleCache.joinFile.store(m)
	if err != nil {
		s.warnRateLimited(logevent.KafkaJoinNotStored, "cannot store that this replica group is in a Kafka cluster",
			slog.Any("error", err))
	}
	return err == nil
}

// refreshRole updates the cached role and returns the broker's view. It also writes the joinFile if the replica group
// is a member and the file is missing or damaged. A node that was restored or refilled has missed the announcement, and
// so has no file.
func (s *Server) refreshRole() engine.View {
	v := s.opts.Broker.View()
	s.roleCache.observe(&v)
	if state := api.KafkaClusterMembership(&v); state != nil && !s.roleCache.joinFile.isIntact() {
		s.recordClusterJoin(memberListVersionOf(&state.Cluster))
	}
	return v
}

package kafka

import (
	"context"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/homelink"
	"github.com/mortarmq/mortarmq/protocol"
)

// ErrNotLeading is the error of ServeLink on a node that does not lead. The request has had no effect.
var ErrNotLeading = homelink.ErrNotLeading

var errGroupsUnavailable = fmt.Errorf("the offsets of Kafka groups are unavailable now: %w", protocol.CodeBackpressure)

// ServeLink serves a KAFKA_LINK request, with which the controller and other replica groups reach this listener through
// the native protocol. The client port has already checked that the session may make it. The caller passes every error
// except ErrNotLeading on to the client.
func (s *Server) ServeLink(ctx context.Context, session *access.Session, m protocol.KafkaLink) ([]byte, error) {
	r := linkRequest{ctx: ctx, s: s, session: session, view: s.opts.Broker.View()}
	if !r.view.Writable {
		return nil, ErrNotLeading
	}
	switch m.Kind {
	case protocol.KafkaLinkStatus:
		return kafkahome.Serve(m.Body, r.replicaGroupStatus)
	case protocol.KafkaLinkConfigure:
		return kafkahome.Serve(m.Body, r.configureMembers)
	case protocol.KafkaLinkAdopt:
		return kafkahome.Serve(m.Body, r.adoptTopic)
	case protocol.KafkaLinkRestored:
		return kafkahome.Serve(m.Body, r.storeRestoredEnds)
	case protocol.KafkaLinkRewind:
		return kafkahome.Serve(m.Body, r.rewindOffsets)
	case protocol.KafkaLinkReport:
		return kafkahome.Serve(m.Body, r.receiveReport)
	default:
		return r.serveForwarded(m.Body)
	}
}

// linkRequest is a KAFKA_LINK request on a leader.
type linkRequest struct {
	ctx     context.Context
	s       *Server
	session *access.Session
	view    engine.View
}

func routeConflictError(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), protocol.CodeRouteConflict)
}

func (r *linkRequest) receiveReport(report homelink.Report) (homelink.ReportResponse, error) {
	return r.s.homeLink.ReceiveReport(r.ctx, report)
}

func (r *linkRequest) serveForwarded(request []byte) ([]byte, error) {
	if !api.KafkaClusterMembership(&r.view).Includes(r.view.ClusterID) {
		return nil, routeConflictError("this replica group is not a member of a Kafka cluster")
	}
	response, served := r.s.serveEnvelope(r.ctx, request)
	switch {
	case served:
		return response, nil
	case !r.s.opts.Broker.View().Writable:
		return nil, ErrNotLeading
	}
	return nil, routeConflictError("this replica group does not know the caller's login, lacks its listener, or is out of memory")
}

func (r *linkRequest) replicaGroupStatus(q kafkahome.StatusRequest) (kafkahome.Status, error) {
	o, registry := &r.s.opts, r.view.Registry
	status := kafkahome.Status{FeatureLevel: registry.FeatureLevel(), Listeners: r.describeListeners()}
	status.Silent = r.s.homeLink.MembersWithoutReport(&r.view)
	if o.LinkAccess != nil {
		status.Access = o.LinkAccess()
	}
	if s := registry.KafkaHome(); s != nil {
		status.Cluster, status.Self = s.Cluster, s.Self
	}
	if q.Join {
		status.Join = &kafkahome.JoinCheck{Problem: r.s.clusterJoinProblem(r.ctx)}
	}
	if q.Adoption != nil {
		users, err := r.checkAdoption(q.Adoption)
		if err != nil {
			return status, err
		}
		status.Adoption = &users
	}
	if !q.PlainTopics {
		return status, nil
	}
	for _, t := range registry.Topics() {
		if t.Route == nil && api.ValidTopic(t.Name) && len(status.PlainTopics) < kafkahome.MaxPlainTopics {
			status.PlainTopics = append(status.PlainTopics, t.Name)
		}
	}
	return status, nil
}

func (r *linkRequest) describeListeners() string {
	o := &r.s.opts
	facts := []string{"no TLS"}
	if o.TLS != nil && o.TLSOptional {
		facts[0] = "optional TLS"
	} else if o.TLS != nil {
		facts[0] = "TLS"
	}
	if o.TLS != nil && o.TLS.ClientCAs != nil {
		facts = append(facts, "client certificates")
	}
	if o.ExternalAddr != "" {
		facts = append(facts, "an external port")
	}
	return strings.Join(facts, ", ")
}

func (r *linkRequest) configureMembers(c kafkahome.Cluster) (kafkahome.None, error) {
	if err := r.s.announceJoin(r.ctx, &r.view, c); err != nil {
		return kafkahome.None{}, err
	}
	err := r.view.Engine.ChangeKafkaHome(r.ctx, func(s kafkahome.State) (kafkahome.State, error) {
		return s.Configure(c, r.view.ClusterID)
	})
	if err == nil {
		var members []string
		for _, m := range c.Members {
			members = append(members, m.Group+"@"+strings.Join(m.Addrs, "+"))
		}
		detail := fmt.Sprintf("version=%d members=%.1024s", c.Version, strings.Join(members, ","))
		r.session.Changed(access.Change{Op: "kafka.configure", Detail: detail})
	}
	return kafkahome.None{}, err
}

// requireHome returns an error in any replica group but the home.
func (r *linkRequest) requireHome() error {
	if s := api.KafkaClusterMembership(&r.view); s.IsHome() && s.Includes(r.view.ClusterID) {
		return nil
	}
	return routeConflictError("this replica group is not the home of a Kafka cluster")
}

// storeRestoredEnds stores where the partitions end in a replica group that was restored from a backup, and returns
// those ends. Later calls return the ends that the first call stored. They are the ends of the backup, because a
// restored copy accepts no messages until the controller, after this request, names it in the routes.
func (r *linkRequest) storeRestoredEnds(kafkahome.None) (kafkahome.Restore, error) {
	extents, err := homelink.MeasureExtents(r.ctx, r.view.Engine)
	if err != nil {
		return kafkahome.Restore{}, err
	}
	restore := kafkahome.Restore{ClusterID: r.view.ClusterID, Ends: map[uint64][]int64{}}
	for route, partitions := range extents {
		for _, extent := range partitions {
			restore.Ends[route] = append(restore.Ends[route], int64(extent[1]))
		}
	}
	err = r.view.Engine.ChangeKafkaHome(r.ctx, func(s kafkahome.State) (kafkahome.State, error) {
		if s.Restore.ClusterID != restore.ClusterID {
			s.Restore = restore
		}
		return s, nil
	})
	if err != nil {
		return kafkahome.Restore{}, err
	}
	return r.view.Engine.View().Registry.KafkaHome().Restore, nil
}

func (r *linkRequest) rewindOffsets(req kafkahome.Rewind) (kafkahome.Rewound, error) {
	if err := r.requireHome(); err != nil {
		return kafkahome.Rewound{}, err
	}
	if req.Extension != nil {
		return r.prepareGroupsForGrowth(*req.Extension)
	}
	moved, ok := r.s.groupCoordinator.RewindOffsets(func(route *protocol.TopicRoute, partition int) (int64, bool) {
		share, local, ok := route.Locate(partition)
		return req.Restore.End(route.ID, int(local)), ok && route.Shares[share].Group == req.Group
	})
	if !ok {
		return kafkahome.Rewound{}, errGroupsUnavailable
	}
	detail := fmt.Sprintf("replica_group=%.64q offsets=%d", req.Group, moved)
	r.session.Changed(access.Change{Op: "kafka.rewind", Detail: detail})
	return kafkahome.Rewound{Offsets: moved}, nil
}

// Membership describes a replica group's membership in a Kafka cluster of several replica groups.
type Membership struct {
	// Self is this replica group's name. Members has the names of all members, the home first. Both are empty if the
	// replica group is not a member.
	Self    string
	Members []string
	// Silent has the names of the members from which this node has no recent report. It is empty on a follower, because
	// only leaders receive reports.
	Silent []string
}

// Membership returns the replica group's current membership. It does not block.
func (s *Server) Membership() (m Membership) {
	v := s.opts.Broker.View()
	if state := api.KafkaClusterMembership(&v); state != nil {
		m.Self, m.Silent = state.Self, s.homeLink.SilentMembers(&v)
		for _, member := range state.Cluster.Members {
			m.Members = append(m.Members, member.Group)
		}
	}
	return m
}

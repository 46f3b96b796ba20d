package kafka

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/homelink"
	"github.com/mortarmq/mortarmq/protocol"
)

// In a Kafka cluster of several replica groups, a secondary's leader passes forwarded requests on to the home's leader.
// It wraps each request with the caller's identity, as a follower does; see forward.go. The home's access rules decide
// what the caller may do.

const (
	// externalClientPrefix precedes a forwarded request from a client of the external port, so that the response has
	// external addresses. The forwarding node cannot fill them in, because only leaders know the addresses of other
	// replica groups.
	externalClientPrefix = "mortarmq kafka external client\n"
	// disconnectMarker is what a secondary's leader returns to its follower if the home did not respond. It makes the
	// follower close the client's connection. A real response is either empty or longer than this.
	disconnectMarker = "\x00"
	// A node without a leader forwards Metadata to at most maxMembersAsked other replica groups, and waits
	// otherMemberTimeout for each.
	otherMemberTimeout = time.Second
	maxMembersAsked    = 2
)

var errHomeUnavailable = errors.New("the home did not serve a forwarded request")

// forwardedBySecondaries lists the requests that only the home can answer. A secondary forwards them, in addition to
// those in forwardModes.
var forwardedBySecondaries = map[kmsg.Key]bool{
	kmsg.FindCoordinator: true, kmsg.ElectLeaders: true, kmsg.AlterPartitionAssignments: true,
}

// forwardModeOf returns whether and how this node forwards a request with the given API key, if it cannot serve the
// request itself.
func (c *conn) forwardModeOf(key kmsg.Key) forwardMode {
	if !forwardedBySecondaries[key] {
		return forwardModes[key]
	}
	role, known := c.s.roleCache.currentRole(&c.View)
	if role.isSecondary() || (!known && key == kmsg.FindCoordinator && c.View.Leader >= 0) {
		return forwardedRead
	}
	return notForwarded
}

// acceptsForwarded reports whether another node or replica group may forward a request to this one.
func (s *Server) acceptsForwarded(key kmsg.Key) bool {
	betweenMembers := forwardedBySecondaries[key] || key == kmsg.ListOffsets
	return forwardModes[key] != notForwarded || key == kmsg.FindCoordinator ||
		(betweenMembers && api.KafkaClusterMembership(new(s.opts.Broker.View())) != nil)
}

// encodeEnvelope prefixes a request's frame with the caller's identity, so that it can be forwarded.
func (c *conn) encodeEnvelope(frame []byte) []byte {
	var request []byte
	if role, known := c.s.roleCache.currentRole(&c.View); c.viaExternalPort && (role.isMember || !known) {
		request = append(request, externalClientPrefix...)
	}
	return append(appendIdentity(request, c.Session.Identity()), frame...)
}

// relayIfNeeded forwards a request to the leader, or to another replica group if this one cannot serve it. If relayed
// is false and err is nil, this node must serve the request itself.
func (c *conn) relayIfNeeded(h requestHeader, frame []byte) (response []byte, relayed bool, err error) {
	c.s.stranded.noteRequest(kmsg.Key(h.key), &c.View)
	kind := c.forwardModeOf(kmsg.Key(h.key))
	if kind == notForwarded && kmsg.Key(h.key) == kmsg.FindCoordinator && h.version == 0 {
		// Wait for a leader that responds, because kafka-go must not be sent to a failed one; see findCoordinator.
		// Whatever the result, this node then responds itself, with the address for the client's port.
		_, _, _ = c.forwardToLeader(h, forwardedRead, frame)
		return nil, false, nil
	}
	response, relayed, err = c.forwardToLeader(h, kind, frame)
	s := api.KafkaClusterMembership(&c.View)
	switch {
	case relayed && string(response) == disconnectMarker:
		return nil, false, errHomeUnavailable
	case relayed, err != nil, kind == notForwarded, s == nil:
		return response, relayed, err
	case c.View.Writable:
		return c.forwardToHome(kind, frame)
	}
	if kmsg.Key(h.key) == kmsg.Metadata {
		if response, relayed = c.forwardToOtherMembers(s, frame); relayed {
			return response, true, nil
		}
		c.s.stranded.noteClient(&c.View)
	}
	if s.IsSecondary() && !forwardedBySecondaries[kmsg.Key(h.key)] && kind == forwardedRead {
		return nil, false, errDataIncomplete // this node knows no broker that could serve the client
	}
	return nil, false, nil
}

// forwardToHome sends a request from a secondary's leader to the home. If relayed is false and err is nil, the request
// has changed nothing and this node must serve it.
func (c *conn) forwardToHome(kind forwardMode, frame []byte) (response []byte, relayed bool, err error) {
	s := api.KafkaClusterMembership(&c.View)
	if !s.IsSecondary() || kind == notForwarded {
		return nil, false, nil
	} else if !s.Includes(c.View.ClusterID) {
		return nil, false, errDataIncomplete // a restored copy must not send clients to the original's cluster
	}
	linkKind := protocol.KafkaLinkRead
	if kind == forwardedChange {
		linkKind = protocol.KafkaLinkChange
	}
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout+leaderWaitTimeout)
	defer cancel()
	response, err = c.s.homeLink.ForwardToHome(ctx, *s.Cluster.Home(), linkKind, c.encodeEnvelope(frame))
	switch c.RefreshView(); {
	case err == nil:
		c.s.counters.forwardedToHome.Add(1)
		return response, true, nil
	case !errors.Is(err, homelink.ErrHomeSilent):
		c.s.warnRateLimited(logevent.KafkaForwardFailed, "the home did not serve a Kafka request",
			slog.String("request", kmsg.NameForKey(c.APIKey)), slog.String("user", c.Session.User()),
			slog.Any("error", err))
		return nil, false, errHomeUnavailable
		// a zero cluster id means that the home has never responded
	case !c.View.Writable || api.KafkaClusterID(&c.View) == [16]byte{}:
		return nil, false, errDataIncomplete
	}
	return nil, false, nil
}

// forwardToOtherMembers forwards a Metadata request to other replica groups when this one has no leader, so that its
// clients can still find the other groups' brokers.
func (c *conn) forwardToOtherMembers(s *kafkahome.State, frame []byte) (response []byte, relayed bool) {
	asked := 0
	for _, m := range s.Cluster.Members {
		if m.Group == s.Self || asked == maxMembersAsked || !s.Includes(c.View.ClusterID) {
			continue
		}
		asked++
		ctx, cancel := context.WithTimeout(c.Context, otherMemberTimeout)
		response, err := c.s.homeLink.Forward(ctx, m, protocol.KafkaLinkRead, c.encodeEnvelope(frame))
		cancel()
		if err == nil && string(response) != disconnectMarker {
			return response, true
		}
	}
	return nil, false
}

// listSecondariesOffsets completes the home's ListOffsets response by asking the secondaries for the offsets of their
// partitions. Administer needs that, because its caller is not a Kafka client that would ask each partition's leader. A
// partition keeps its error if its secondary does not respond.
func (c *conn) listSecondariesOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	s := api.KafkaClusterMembership(&c.View)
	if !s.IsHome() {
		return
	}
	elsewhere := map[string]map[int32]*kmsg.ListOffsetsResponseTopicPartition{}
	holders := map[string]bool{}
	for _, t := range resp.Topics {
		route := c.View.Registry.Route(t.Topic)
		for i := 0; route != nil && i < len(t.Partitions); i++ {
			p := &t.Partitions[i]
			if share, _, ok := route.Locate(int(p.Partition)); ok && p.ErrorCode == api.ErrNotLeaderOrFollower {
				if elsewhere[t.Topic] == nil {
					elsewhere[t.Topic] = map[int32]*kmsg.ListOffsetsResponseTopicPartition{}
				}
				elsewhere[t.Topic][p.Partition], holders[route.Shares[share].Group] = p, true
			}
		}
	}
	for _, m := range s.Cluster.Secondaries() {
		if !holders[m.Group] {
			continue
		}
		frame := kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)[sizePrefixLen:]
		response, err := c.s.homeLink.Forward(c.Context, m, protocol.KafkaLinkRead, c.encodeEnvelope(frame))
		theirs := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		if err != nil || !readResponse(response, theirs) {
			continue
		}
		for _, t := range theirs.Topics {
			for _, p := range t.Partitions {
				if ours := elsewhere[t.Topic][p.Partition]; ours != nil && p.ErrorCode != api.ErrNotLeaderOrFollower {
					*ours = p
				}
			}
		}
	}
}

// readResponse decodes a response frame, including its size and header, into resp. The caller must have set resp's
// version. It reports whether the frame is well formed.
func readResponse(frame []byte, resp kmsg.Response) bool {
	in := wireReader{rest: frame, flexible: resp.IsFlexible()}
	_, _ = in.int32(), in.int32() // the size and the correlation id
	in.skipTags()
	return !in.malformed && resp.ReadFrom(in.rest) == nil
}

package metadata

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// NoShare is the value of Route.Local in a replica group that holds no placement of the topic.
const NoShare = -1

// Route is a spread topic's route as one replica group stores it. It is immutable. If this replica group holds a
// placement of the spread topic, it stores that placement as a local topic of the same name. If Local is NoShare, it
// has no topic of that name.
type Route struct {
	protocol.TopicRoute
	// Local is the index in Shares of this replica group's placement, or NoShare. It is stored instead of being derived
	// from the cluster id, because a restore changes the cluster id.
	Local int
}

// RouteTable is an immutable list of routes, sorted by topic.
type RouteTable []*Route

func (t RouteTable) search(topic string) (int, bool) {
	return slices.BinarySearchFunc(t, topic, func(r *Route, topic string) int { return strings.Compare(r.Topic, topic) })
}

// Find returns the route of a topic, or nil.
func (t RouteTable) Find(topic string) *Route {
	if i, ok := t.search(topic); ok {
		return t[i]
	}
	return nil
}

// After returns the routes of the topics that sort after the given name.
func (t RouteTable) After(topic string) RouteTable {
	i, ok := t.search(topic)
	if ok {
		i++
	}
	return t[i:]
}

// routeState is the part of the State that concerns spread topics.
type routeState struct {
	table        RouteTable
	encodedBytes int // encoded size of the table
	// deletedRouteIDs holds the ids of the most recently deleted routes, oldest first. It keeps a controller that has
	// been replaced from creating one of those routes again.
	deletedRouteIDs []uint64
	ownerClusterID  RouteOwner
}

// RouteOwner is the cluster id that the replica group had when it was last given a route, or zero if it has no routes.
// A backup keeps it.
type RouteOwner [16]byte

// Copied reports whether this replica group is a copy that was restored from another one's backup. cluster is its
// current cluster id, which in a copy differs from the id that the routes were given to.
func (o RouteOwner) Copied(cluster [16]byte) bool { return o != RouteOwner{} && o != cluster }

// RouteOwner returns the cluster that the routes were given to.
func (s *State) RouteOwner() RouteOwner { return s.routes.ownerClusterID }

// Routes returns all routes. Unlike other results of the State, the table stays valid after Apply, and any goroutine
// may read it.
func (s *State) Routes() RouteTable { return s.routes.table }

// RouteChanged stores a route, or removes it if its state is protocol.RouteDeleted.
type RouteChanged struct {
	Route Route
	// Owner is the replica group's current cluster id.
	Owner RouteOwner
	// Share is nil, or the *TopicCreated or *TopicDeleted for the local placement. It is part of this mutation so that
	// a placement never exists without its route.
	Share Mutation
}

// Type returns TypeRouteChanged.
func (*RouteChanged) Type() Type { return TypeRouteChanged }

func (m *RouteChanged) appendFields(dst []byte) []byte {
	dst = append(m.Route.appendStoredForm(dst), m.Owner[:]...)
	if m.Share == nil {
		return append(dst, 0)
	}
	return m.Share.appendFields(append(dst, byte(m.Share.Type())))
}

func (r *Route) appendStoredForm(dst []byte) []byte {
	return r.Append(bigEndian.AppendUint16(append(dst, byte(r.Local+1)), uint16(r.EncodedLen())))
}

// storedRouteMinLen is a lower bound of what appendStoredForm adds.
const storedRouteMinLen = 1 + 2

func (r *fieldReader) readRoute() Route {
	route := Route{Local: int(r.U8()) - 1}
	b := r.readBytes(protocol.MaxRouteLen)
	if r.Bad {
		return route
	}
	err := route.Decode(b)
	if err == nil {
		err = route.Validate()
	}
	switch {
	case err != nil:
		r.fail("%v", err)
	case route.Local >= len(route.Shares) || (route.Local != NoShare && route.State >= protocol.RouteDeleting):
		r.fail("the %v route of topic %q has the local share %d", route.State, route.Topic, route.Local)
	}
	return route
}

func (r *fieldReader) readClusterID() (o RouteOwner) {
	bigEndian.PutUint64(o[:8], r.U64())
	bigEndian.PutUint64(o[8:], r.U64())
	return o
}

func (r *fieldReader) readRouteChanged() *RouteChanged {
	m := &RouteChanged{Route: r.readRoute(), Owner: r.readClusterID()}
	if t := Type(r.U8()); t == TypeTopicCreated {
		m.Share = r.readTopicCreated()
	} else if t == TypeTopicDeleted {
		m.Share = &TopicDeleted{Topic: r.U16()}
	} else if t != 0 {
		r.fail("a route with mutation type %d", t)
	}
	return m
}

// localPartitionCount returns the partition count of this replica group's placement, or 0 if it has none.
func (r *Route) localPartitionCount() uint16 {
	if r.Local == NoShare {
		return 0
	}
	return r.Shares[r.Local].Partitions
}

// partitionCountOfTopic returns the partition count of a local topic, 0 if there is none.
func (s *State) partitionCountOfTopic(name string) uint16 {
	if t := s.topicsByName[name]; t != nil {
		return t.Partitions
	}
	return 0
}

func (s *State) applyRouteChanged(epoch uint32, m *RouteChanged) error {
	r := &m.Route
	stored, t := s.routes.table.Find(r.Topic), s.topicsByName[r.Topic]
	switch {
	case s.FeatureLevel() < routesLevel:
		return invalidMutationError("a route at feature level %d", s.FeatureLevel())
	case stored == nil && ((t != nil && !s.canAdoptPlainTopic(r, t)) || r.State == protocol.RouteDeleted):
		return invalidMutationError("topic %q has no route to change", r.Topic)
	case stored != nil && (stored.ID != r.ID || stored.Epoch > r.Epoch):
		return invalidMutationError("route %d of topic %q in epoch %d follows route %d in epoch %d", r.ID, r.Topic,
			r.Epoch, stored.ID, stored.Epoch)
	}
	err := invalidMutationError("the route of topic %q does not match the local share", r.Topic)
	switch share := m.Share.(type) {
	case *TopicCreated:
		if share.Name == r.Topic && share.Partitions == r.localPartitionCount() {
			err = s.applyTopicCreated(epoch, share)
		}
	case *TopicDeleted:
		if t != nil && t.ID == share.Topic && r.Local == NoShare {
			err = s.applyTopicDeleted(share)
		}
	case nil:
		if s.partitionCountOfTopic(r.Topic) == r.localPartitionCount() {
			err = nil
		}
	}
	if err == nil {
		s.routes.storeOrDelete(r, m.Owner)
	}
	return err
}

// checkNotSpreadTopic returns an error if name is a spread topic. Only a RouteChanged may create or delete the
// placement of a spread topic.
func (s *State) checkNotSpreadTopic(name string) error {
	if s.routes.table.Find(name) != nil {
		return invalidMutationError("topic %q is a spread topic", name)
	}
	return nil
}

func (rs *routeState) storeOrDelete(r *Route, owner RouteOwner) {
	rs.ownerClusterID = owner
	i, found := rs.table.search(r.Topic)
	before, after := rs.table[:i], rs.table[i:]
	if found {
		old := after[0]
		after, rs.encodedBytes = after[1:], rs.encodedBytes-old.EncodedLen()
		if r.State == protocol.RouteDeleted && old.State == protocol.RouteDeleting {
			rs.deletedRouteIDs = append(rs.deletedRouteIDs[max(len(rs.deletedRouteIDs)+1-maxDeletedRouteIDs, 0):], r.ID)
		}
	}
	if r.State == protocol.RouteDeleted {
		rs.table = slices.Concat(before, after)
		if len(rs.table) == 0 {
			rs.ownerClusterID = RouteOwner{}
		}
		return
	}
	rs.table, rs.encodedBytes = slices.Concat(before, RouteTable{r}, after), rs.encodedBytes+r.EncodedLen()
}

func (rs *routeState) empty() bool { return len(rs.table) == 0 && len(rs.deletedRouteIDs) == 0 }

func (rs *routeState) appendSnapshot(dst []byte) []byte {
	dst = bigEndian.AppendUint32(dst, uint32(len(rs.table)))
	for _, r := range rs.table {
		dst = r.appendStoredForm(dst)
	}
	dst = bigEndian.AppendUint32(dst, uint32(len(rs.deletedRouteIDs)))
	for _, id := range rs.deletedRouteIDs {
		dst = bigEndian.AppendUint64(dst, id)
	}
	return append(dst, rs.ownerClusterID[:]...)
}

func (s *State) readRoutes(r *fieldReader) {
	rs, last := &s.routes, ""
	for range r.readCount(storedRouteMinLen) {
		route := r.readRoute()
		if !r.Bad && (route.Topic <= last || route.State == protocol.RouteDeleted ||
			s.partitionCountOfTopic(route.Topic) != route.localPartitionCount()) {
			r.fail("unexpected route of topic %q", route.Topic)
		}
		if r.Bad {
			return
		}
		rs.table, rs.encodedBytes, last = append(rs.table, &route), rs.encodedBytes+route.EncodedLen(), route.Topic
	}
	for range r.readCount(8) {
		rs.deletedRouteIDs = append(rs.deletedRouteIDs, r.U64())
	}
	rs.ownerClusterID = r.readClusterID()
	if rs.empty() {
		r.fail("an empty list of routes")
	}
}
